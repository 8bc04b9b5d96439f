"""The file of an existing cluster is read as people type it, and a mistake gets its line."""

from __future__ import annotations

import re

import pytest

from lab.paths import CHECKOUT
from regrow.basics.errors import DeploymentError
from regrow.basics.toml_lines import lines_of
from regrow.cluster.file.cluster_spec import read_spec
from regrow.cluster.file.existing_spec import is_existing
from regrow.cluster.file.tag_fields import Stage
from regrow.deploy.packaging.chalice_project import Network
from tests.unit.deploy.existing_file import TOP, read

PAGE = (CHECKOUT / "docs" / "existing-file.md").read_text()


def test_the_manuals_example_is_read_as_the_manual_says(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("PAGER_URL", "https://pager.example/SECRET")
    spec = read(tmp_path, re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)[0])
    gpu = spec.of_workers("spot-gpu")
    assert (spec.of_workers("web").stage, gpu.stage) == (Stage.HEAL, Stage.REPAIR)
    assert gpu.tags.items() >= {
        ("regrow:silent-after", "600"),
        ("regrow:hold-launches", "yes"),
        ("regrow:max-age", "30d"),
        ("regrow:condition:KernelDeadlock", "after=0 reboot=600 replace"),
    }
    assert spec.network == Network(("subnet-0a1b2c3d", "subnet-4e5f6a7b"), ("sg-0a1b2c3d",))
    assert spec.listeners.pager == "https://pager.example/SECRET"
    assert "SECRET" not in repr(spec)
    assert spec.settings == {"REGROW_DRAIN_DEADLINE_S": "1800"}
    assert [one.bound for one in spec.limits if one.name == "DiskUsedPercent"] == [90]


def test_the_shortest_file_only_observes(tmp_path) -> None:
    spec = read(tmp_path, TOP)
    assert (spec.of_workers("web").stage, spec.of_workers("web").tags) == (Stage.OBSERVE, {})
    assert spec.of_control_planes.stage is Stage.OFF


def test_a_groups_own_table_wins_wherever_it_stands(tmp_path) -> None:
    spec = read(
        tmp_path,
        TOP + '[workers.web]\nstage = "heal"\nhold_launches = false\nmax_age = ""\n'
        '[workers."w*"]\nstage = "repair"\nhold_launches = true\nmax_age = "30d"\n',
    )
    assert spec.of_workers("web").stage is Stage.HEAL
    assert spec.of_workers("web").tags.keys().isdisjoint({"regrow:hold-launches", "regrow:max-age"})
    assert spec.of_workers("work").tags["regrow:hold-launches"] == "yes"
    assert spec.of_workers("db-web").stage is Stage.OBSERVE


def test_an_observed_group_gets_no_demand_for_a_launch_hook(tmp_path) -> None:
    assert read(tmp_path, TOP + "[workers.web]\nhold_launches = true").of_workers("web").tags == {}


@pytest.mark.parametrize("heading", ["nodes.prod.example.org", '"nodes.prod.example.org"'])
def test_a_name_with_dots_needs_no_quotation_marks(tmp_path, heading) -> None:
    spec = read(tmp_path, TOP + f'[workers.{heading}]\nstage = "heal"')
    assert [table.selector for table in spec.workers] == ["nodes.prod.example.org"]
    assert spec.of_workers("nodes.prod.example.org").stage is Stage.HEAL
    assert spec.of_workers("nodes-prod.example.org").stage is Stage.OBSERVE


@pytest.mark.parametrize(
    ("table", "wrong", "right", "cause"),
    [
        ("workers.a", 'stage = "heel"', 'stage = "heal"', "one of observe, heal, repair"),
        ("workers.a", 'stage = "protect"', 'stage = "repair"', "one of observe, heal, repair"),
        ("workers.a", "hold_launch = true", "hold_launches = true", "did you mean hold_launches?"),
        ("workers.a", 'hold_launches = "false"', 'hold_launches = "no"', "must be yes or no"),
        ("workers.a", "silent_after = 1", "silent_after = 5", "from 5 to 86400"),
        ("workers.a", "silent_after = 60.5", 'silent_after = "60"', "a whole number"),
        ("workers.a", 'repair_silent = "replace reboot"', 'repair_silent = "replace"', "order"),
        ("workers.a", 'max_age = "soon"', 'max_age = "30d"', "max_age is not valid"),
        ("workers.a", 'local_volumes = "delete"', 'local_volumes = "keep"', "disposable or keep"),
        ("workers.a", 'signs = ["NoPodSandBox"]', 'signs = ["NoPodSandbox"]', "mean NoPodSandbox"),
        (
            "workers.a.conditions",
            'NoPodSandBox = "replace"',
            'NoPodSandbox = "replace"',
            "mean NoPodSandbox",
        ),
        ("workers.a", 'remove_hooks = ["x"]', "", "belongs above the first table"),
        ("workers", 'stage = "heal"', 'a.stage = "heal"', '[workers."*"]'),
        ("control_planes", "hold_launches = false", "hold_launches = true", "one at a time"),
        ("control_planes", "count = 3", 'stage = "off"', "not a known field"),
        ("settings", 'REGROW_MODE = "heal"', "", "set by the stages"),
        ("settings", 'REGROW_RESTORE = "survivor"', "", "only for clusters that"),
        ("settings", 'REGROW_REBALANCE = "no"', 'REGROW_REBALANCE = "ignore"', "ignore"),
        ("tell", 'pager = "$NO_SUCH_VARIABLE"', 'pager = "none"', "not set in the environment"),
        ("tell", 'mail = "a@b.org"', 'email = "a@b.org"', "not a known field"),
        ("limits.machine", "DiskUsed = false", "DiskUsedPercent = false", "no such limit"),
        ("network", 'subnets = "sg-0a1b2c3d"', 'subnets = "none"', "a list of ids"),
        ("account", 'role_path = "x"', 'role_path = "/x/"', "the path of roles"),
        ("", 'remove_hooks = ["regrow-terminate"]', 'remove_hooks = "a, b"', "Regrow's own"),
        ("", 'api = "http://a:1"', 'api = "https://a:1"', "HOST:PORT"),
        ("", 'back_up_authorities = "no"', "back_up_authorities = false", "true or false"),
    ],
)
def test_a_mistake_gets_its_line_and_its_cause(tmp_path, table, wrong, right, cause) -> None:
    before = TOP + (f"[{table}]\n" if table else "\n") + "# A comment.\n"
    with pytest.raises(DeploymentError, match=f"line 5: .*{re.escape(cause)}"):
        read(tmp_path, before + wrong)
    assert read(tmp_path, before + right).name == "prod"


def test_all_mistakes_are_reported_at_once_in_the_order_of_the_file(tmp_path) -> None:
    text = TOP + '[settings]\nA = 1\nB = 1\n[workers.a]\nstage = 1\n[tell]\nslack = "http://SECRET"'
    with pytest.raises(DeploymentError) as refusal:
        read(tmp_path, text)
    assert re.findall(r"line (\d+):", str(refusal.value)) == ["4", "5", "7", "9"]
    assert "SECRET" not in str(refusal.value)


def test_each_kind_of_file_names_its_own_command(tmp_path) -> None:
    read(tmp_path, TOP)
    assert is_existing(tmp_path / "prod.toml")
    with pytest.raises(DeploymentError, match="regrow install"):
        read_spec(tmp_path / "prod.toml")
    with pytest.raises(DeploymentError, match="regrow create"):
        read(tmp_path, 'name = "prod"\nkubernetes = "1.36"')
    assert not is_existing(tmp_path / "prod.toml")


def test_lines_are_found_past_values_that_look_like_tables() -> None:
    lines = lines_of('a = """\n[x]\nb = 1\n"""\nc = [\n  [1],\n]\n["p.q".r]\n\ns.t = { u = 1 }\n')
    assert lines == {
        ("a",): 1,
        ("c",): 5,
        **dict.fromkeys([("p.q",), ("p.q", "r")], 8),
        **dict.fromkeys([("p.q", "r", *"stu"[:length]) for length in (1, 2, 3)], 10),
    }
