"""Mutation tests: make one small change at a time to the decision code, and list undetected ones.

mutmut creates the mutants. Each function is compiled together with all its mutants, and a switch
selects the version that is called. Every test runs once for each mutant of the functions that it
calls. All runs share one process and one test collection, so they take minutes. One process per
mutant would take hours.

    python tests/mutation.py                             all sets, one after the other
    python tests/mutation.py quorum -m 'not hypothesis'  one set, with options for pytest
"""

from __future__ import annotations

import difflib
import signal
import subprocess
import sys
from collections.abc import Iterable, Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_loader
from pathlib import Path
from types import CodeType, FrameType, ModuleType

import hypothesis
import libcst
import pytest
from _pytest.runner import runtestprotocol
from mutmut.mutation import mutators
from mutmut.mutation.file_mutation import MutatedFile, mutate_file_contents
from mutmut.mutation.trampoline import set_mutant_under_test
from mutmut.state import state

# Each set names the modules to mutate and the tests that cover them, the quickest first.
# The tests are in tests/unit/functions, unless their paths begin with tests/.
SETS: dict[str, tuple[Sequence[str], Sequence[str]]] = {
    "join": (
        (
            "join/certificate_decision.py",
            "join/approve.py",
            "join/certificate_names.py",
            "join/pkcs10.py",
        ),
        ("join/approve",),
    ),
    "quorum": (("domain/etcd/quorum.py",), ("domain/test_quorum.py",)),
    "assess": (
        ("domain/machine/assess.py",),
        (
            "test_modes.py",
            "test_assess.py",
            "test_node_matching.py",
            "test_plan.py",
            "test_advice.py",
            "test_user_provisioned.py",
            "domain/test_health.py",
        ),
    ),
    "guards": (
        ("reconcile/guards.py", "domain/machine/restrictions.py"),
        ("test_guards.py", "test_modes.py"),
    ),
    "interruptions": (
        ("domain/machine/interruptions.py", "domain/machine/pause_settings.py"),
        (
            "test_interruptions.py",
            "test_advice.py",
            "test_pause_settings.py",
            "test_plan.py",
            "test_guards.py",
        ),
    ),
    "plans": (
        (
            "reconcile/planner.py",
            "reconcile/plans/joining.py",
            "reconcile/plans/dead.py",
            "reconcile/plans/hooks.py",
        ),
        (
            "test_modes.py",
            "test_hooks.py",
            "test_plan.py",
            "test_node_matching.py",
            "test_unhealthy_plan.py",
            "test_user_provisioned.py",
        ),
    ),
    "leaving": (
        (
            "reconcile/plans/eviction_order.py",
            "reconcile/plans/leaving.py",
            "reconcile/plans/drain.py",
        ),
        (
            "test_eviction_order.py",
            "test_leaving.py",
            "test_times.py",
            "test_advice.py",
            "test_plan.py",
        ),
    ),
    "control_plane": (
        ("control_planes/plans/control_plane.py",),
        ("test_control_plane_plan.py", "test_control_plane_details.py"),
    ),
    "ending": (("domain/etcd/ending.py",), ("domain/test_ending.py",)),
    "etcd": (("domain/etcd/members.py",), ("domain/test_etcd_ties.py", "test_sweep.py")),
    "tokens": (("join/token_decision.py",), ("join/mint",)),
    "silent_hosts": (
        ("domain/machine/silent_hosts.py",),
        ("tests/faults/workers/test_silent_host.py",),
    ),
    "restore": (
        (
            "control_planes/restore/restore_decision.py",
            "control_planes/restore/restore_opening.py",
            "control_planes/restore/restore_progress.py",
            "control_planes/restore/restore_members.py",
        ),
        (
            "domain/test_restore_decision.py",
            "domain/test_restore_opening.py",
            "domain/test_restore_progress.py",
            "domain/test_restore_data.py",
        ),
    ),
    "renewal": (
        (
            "renewal/rules.py",
            "renewal/workers.py",
            "renewal/control_planes.py",
            "renewal/successors.py",
        ),
        ("test_renewal_decisions.py",),
    ),
    "sweep": (
        ("sweep/sweep_rules.py", "sweep/stuck.py"),
        ("test_sweep.py", "test_stuck.py"),
    ),
    "unhealthy": (
        (
            "domain/machine/health.py",
            "domain/policy/repair_policy.py",
            "domain/policy/circuit_breaker.py",
            "reconcile/plans/unhealthy.py",
        ),
        (
            "domain/test_health.py",
            "domain/test_repair_policy.py",
            "domain/test_circuit_breaker.py",
            "test_unhealthy_plan.py",
            "test_control_plane_details.py",
            "test_sweep.py",
        ),
    ),
}
# This is the time limit for one test with one mutant.
LIMIT_S = 60
PYTEST = (
    "-q",
    "--tb=no",
    "--assert=plain",
    "-p",
    "no:cacheprovider",
    "--hypothesis-profile=mutation",
    "--no-header",
)


class TooLongError(BaseException):
    """A test ran too long with a mutant, so the mutant counts as detected.

    This is a BaseException, so that the error handlers of the tested code do not catch it.
    """


class Mutated(MetaPathFinder, Loader):
    """An import hook that loads the given modules together with their mutants."""

    def __init__(self, paths: Iterable[Path]) -> None:
        self.paths = {".".join(path.with_suffix("").parts): path for path in paths}
        self.files: dict[str, MutatedFile] = {}
        self.compiled: dict[str, CodeType] = {}
        for name, path in self.paths.items():
            self.files[name] = mutate_file_contents(str(path), path.read_text())
            self.compiled[name] = compile(self.files[name].code, path, "exec")

    def find_spec(self, fullname: str, _path: object, _target: object = None) -> ModuleSpec | None:
        return spec_from_loader(fullname, self) if fullname in self.paths else None

    def exec_module(self, module: ModuleType) -> None:
        module.__file__ = str(self.paths[module.__name__])
        exec(self.compiled[module.__name__], module.__dict__)  # noqa: S102

    def change(self, mutant: str) -> str:
        """Return the lines in which the mutant differs from the original function."""
        module, _, name = mutant.rpartition(".")
        file = self.files[module]
        lines = file.code.splitlines()
        spans = (file.line_span_by_function_name[one] for one in (_original(name), name))
        before, after = (lines[span.start - 1 : span.end] for span in spans)
        differing = difflib.unified_diff(before, after, lineterm="", n=0)
        told = [
            line
            for line in differing
            if line[:2] not in ("--", "++", "@@") and "__mutmut_" not in line
        ]
        return "\n".join(told)


class EachMutant:
    """A pytest plugin that runs each test on the original code and then on the mutants.

    A test runs once for each mutant of the functions that it calls. Mutants that an earlier test
    has detected are skipped.
    """

    def __init__(self, mutated: Mutated) -> None:
        self.alive: dict[str, list[str]] = {}
        self.reached: set[str] = set()
        self.broken: list[str] = []
        for module, file in mutated.files.items():
            for name in file.mutant_names:
                self.alive.setdefault(f"{module}.{name.partition('__mutmut_')[0]}", []).append(
                    f"{module}.{name}"
                )

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        # Property tests are the slowest, so they run last, when few mutants are left.
        items.sort(key=lambda item: item.get_closest_marker("hypothesis") is not None)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        state()._stats.clear()
        reached = set() if self._fails(item, "stats") else state()._stats & self.alive.keys()
        for function in sorted(reached):
            self.alive[function] = [
                mutant for mutant in self.alive[function] if not self._fails(item, mutant)
            ]
        self.reached |= reached
        # The test must still pass on the original code after all these repetitions.
        if self._fails(item, ""):
            self.broken.append(item.nodeid)
        item.session._setupstate.teardown_exact(nextitem)
        return True

    def _fails(self, item: pytest.Item, mutant: str) -> bool:
        set_mutant_under_test(mutant)
        item._initrequest()  # type: ignore[attr-defined]
        signal.alarm(LIMIT_S)
        try:
            reports = runtestprotocol(item, log=False, nextitem=item.parent)  # type: ignore[arg-type]
        except TooLongError:
            return True
        finally:
            signal.alarm(0)
        return any(report.failed for report in reports)


def names_only(node: libcst.BaseString) -> Iterable[libcst.BaseString]:
    """Mutate only strings without spaces, such as names, labels and states.

    These strings affect decisions, whereas the wording of a reason does not.
    """
    words = isinstance(node, libcst.SimpleString) and " " in node.value
    return () if words else mutators.operator_string(node)


def main(arguments: Sequence[str]) -> int:
    """Run the named set. Without arguments, run all sets in turn, each in its own process."""
    if not arguments:
        return max(
            subprocess.run([sys.executable, __file__, one], check=False).returncode for one in SETS
        )
    name, *options = arguments
    modules, tests = SETS[name]
    texts = mutators.mutation_operators.index((libcst.BaseString, mutators.operator_string))
    mutators.mutation_operators[texts] = (libcst.BaseString, names_only)
    mutated = Mutated(Path("functions", module) for module in modules)
    each = EachMutant(mutated)
    sys.meta_path.insert(0, mutated)
    signal.signal(signal.SIGALRM, _too_long)
    hypothesis.settings.register_profile(
        "mutation",
        # This profile tries the same examples in every run, however busy the host is.
        parent=hypothesis.settings.get_profile("ci"),
        phases=(hypothesis.Phase.explicit, hypothesis.Phase.generate),
    )
    paths = [one if one.startswith("tests/") else f"tests/unit/functions/{one}" for one in tests]
    pytest.main([*PYTEST, *paths, *options], plugins=[each])
    for function, mutants in each.alive.items():
        for mutant in mutants:
            how = "is not noticed" if function in each.reached else "is in what no test calls"
            print(f"{mutant} {how}\n{mutated.change(mutant)}")
    for module, file in mutated.files.items():
        left = sum(
            len(mutants)
            for function, mutants in each.alive.items()
            if function.rpartition(".")[0] == module
        )
        print(
            f"{module}: {len(file.mutant_names)} mutants, {len(file.mutant_names) - left} "
            f"noticed, {left} not"
        )
    for test in each.broken:
        print(f"fails as it is: {test}")
    return 1 if each.broken else 0


def _original(mutant: str) -> str:
    return mutant.partition("__mutmut_")[0] + "__mutmut_orig"


def _too_long(_signal: int, _frame: FrameType | None) -> None:
    raise TooLongError


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
