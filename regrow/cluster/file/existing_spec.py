"""Read the cluster file of an existing cluster, which `regrow install FILE` applies.

It has `existing = true`. Its tables `tell`, `settings`, `limits` and `account` are those of a
created cluster. docs/reference/files.md shows every field.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from functions import setting_defaults as rows
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.objects.printable import excerpt, printable, quoted
from functions.domain.objects.resources import OWN_HOOK_PREFIX
from functions.domain.policy.condition_rules import RULE_TAG
from functions.domain.policy.renewal_tags import (
    MAX_AGE_TAG,
    PERCENT_TAG,
    WINDOW_TAG,
    usual_spelling,
)
from functions.domain.policy.repair_policy import CONDITIONS_TAG
from regrow.aws.account_rules import AccountRules
from regrow.basics.errors import DeploymentError
from regrow.basics.toml_lines import KeyPath, lines_of
from regrow.basics.typed_files import first_problems, read_text
from regrow.cluster.file.cluster_spec import (
    EXISTING,
    Reader,
    Table,
    as_list,
    name_in,
    read_file,
    with_whole_keys,
)
from regrow.cluster.file.condition_tags import read_conditions
from regrow.cluster.file.tag_fields import (
    CONTROL_PLANE_STAGES,
    CONTROL_PLANE_TAGS,
    WORKER_STAGES,
    WORKER_TAGS,
    GroupChoice,
    Stage,
    tag_errors,
)
from regrow.deploy.alert_targets import AlertTargets
from regrow.deploy.backups import READERS_FIELD, BackupChoices
from regrow.deploy.monitoring.limits import Limit, read_limits
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.secrets_key import CHOICES, is_valid_choice
from regrow.deploy.settings import (
    API_CA,
    API_SERVER,
    BACK_UP_AUTHORITIES,
    CONTROL_PLANES,
    EKS_CLUSTER,
    JOIN_SERVER,
    MODE,
    OF_RESTORES,
)

OUTSIDE_VPC = "none"
"""In place of subnets, this lets the functions run outside of a VPC."""
SET_BY_FIELDS = {
    MODE: "the stages of the groups",
    CONTROL_PLANES: "control_planes.stage",
    BACK_UP_AUTHORITIES: "back_up_authorities",
    API_SERVER: "api",
    **dict.fromkeys((JOIN_SERVER, API_CA, EKS_CLUSTER), "the cluster itself"),
}
ONLY_IF_CREATED = (*OF_RESTORES, rows.FREQUENT_SNAPSHOT.name, rows.SAVE_JOURNALS.name)
FIELDS = ("name", EXISTING, "api", "remove_hooks", "kms_key", "back_up_authorities", READERS_FIELD)
SECTIONS = ("tell", "network", "workers", "control_planes", "settings", "limits", "account")
_ADDRESS = re.compile(r"(\[[0-9a-fA-F:]+]|[A-Za-z0-9][A-Za-z0-9.-]*)(:[0-9]{1,5})?")
# Auto Scaling API reference, PutLifecycleHook.
_HOOK = re.compile(r"[A-Za-z0-9_/-]{1,255}")
NETWORK_FIELDS = {"subnets": "subnet", "security_groups": "sg"}


@dataclass(frozen=True)
class GroupTable:
    """A table below `workers`. In its `selector`, `*` stands for any characters.

    `tag_lines` has the line of the field that gives each of the `tags`.
    """

    selector: str
    line: int
    stage: Stage | None = None
    tags: Mapping[str, str] = field(default_factory=dict)
    tag_lines: Mapping[str, int] = field(default_factory=dict)

    @property
    def is_pattern(self) -> bool:
        return "*" in self.selector

    def matches(self, group: str) -> bool:
        return bool(re.fullmatch(".*".join(map(re.escape, self.selector.split("*"))), group))


@dataclass(frozen=True)
class ExistingSpec:
    """All that a file says. Without `network` or `kms_key`, the installed one stays."""

    file: str
    name: str
    control_planes: GroupTable
    workers: tuple[GroupTable, ...] = ()
    api: str | None = None
    network: Network | None = None
    remove_hooks: tuple[str, ...] = ()
    kms_key: str | None = None
    backups: BackupChoices = field(default_factory=BackupChoices)
    listeners: AlertTargets = field(default_factory=AlertTargets)
    settings: Mapping[str, str] = field(default_factory=dict)
    limits: tuple[Limit, ...] = field(default_factory=read_limits)
    rules: AccountRules = field(default_factory=AccountRules)
    lines: Mapping[KeyPath, int] = field(default_factory=dict, compare=False)

    def of_workers(self, group: str) -> GroupChoice:
        """Apply the matching patterns in the order of the file, and then the group's own table."""
        stage, tags = Stage.OBSERVE, dict[str, str]()
        for table in sorted(self.workers, key=lambda one: not one.is_pattern):
            if table.matches(group):
                stage = table.stage or stage
                tags |= table.tags
        return GroupChoice(stage, tags)

    @property
    def of_control_planes(self) -> GroupChoice:
        """Regrow holds the launches of all control planes that it heals."""
        table = self.control_planes
        return GroupChoice(table.stage or Stage.OFF, {**table.tags, HOLD_LAUNCHES_TAG: "yes"})

    def refuse(self, problems: list[tuple[int, str]]) -> None:
        """Raise DeploymentError with these problems, each after its line, if there are any."""
        if problems:
            raise DeploymentError(f"{self.file}: {_listed(problems)}")


def is_existing(file: Path) -> bool:
    """Return whether the file describes an existing cluster, and not one for `regrow create`."""
    return read_file(file, lambda content: EXISTING in content)


def read_existing(file: Path) -> ExistingSpec:
    """Raise DeploymentError with the line and the cause of every mistake."""

    def parse(content: Table) -> ExistingSpec:
        read = _ExistingReader(file.parent, lines=lines_of(read_text(file)))
        spec = read.spec(printable(str(file)), content)
        if read.problems:
            raise DeploymentError(_listed(read.problems))
        return spec

    return read_file(file, parse)


def _listed(problems: list[tuple[int, str]]) -> str:
    in_order = sorted(problems, key=lambda problem: problem[0])
    texts = [f"line {line}: {text}" if line else text for line, text in in_order]
    return "\n  ".join(first_problems(texts))


@dataclass(frozen=True)
class _ExistingReader(Reader):
    """Reads one field at a time, so that each message in `problems` has its line."""

    lines: Mapping[KeyPath, int] = field(default_factory=dict)
    problems: list[tuple[int, str]] = field(default_factory=list)

    def line(self, path: KeyPath) -> int:
        """Return the line of the field, or else of the nearest table around it, or else 0."""
        return self.lines.get(path) or (self.line(path[:-1]) if path else 0)

    @contextmanager
    def at(self, *path: str) -> Iterator[None]:
        """Give this field's line to what the block adds to `wrong`, and to its DeploymentError."""
        try:
            yield
        except DeploymentError as error:
            self.wrong.append(str(error))
        self.problems.extend((self.line(path), text) for text in self.wrong)
        self.wrong.clear()

    def report(self, path: KeyPath, cause: str) -> None:
        self.problems.append((self.line(path), f"{excerpt('.'.join(path), 200)} {cause}"))

    def refuse_value(self, path: KeyPath, value: object, wanted: str) -> None:
        self.report(path, f"is {quoted(value)}; it must be {wanted}")

    def known_fields(self, path: KeyPath, given: object, valid: Collection[str]) -> dict[str, Any]:
        """Return the valid fields of a table, and report the others."""
        with self.at(*path):
            table = self.table(excerpt(".".join(path), 200), given)
        for name in table.keys() - valid:
            if similar := get_close_matches(name.lower(), valid, n=1, cutoff=0.8):
                self.report((*path, name), f"is not a known field; did you mean {similar[0]}?")
            elif path and name in FIELDS:
                self.report((*path, name), "belongs above the first table")
            else:
                cause = f"is not a known field; the valid fields are {', '.join(valid)}"
                self.report((*path, name), cause)
        return {name: value for name, value in table.items() if name in valid}

    def spec(self, file: str, content: Table) -> ExistingSpec:
        if content.get(EXISTING) is not True:
            cause = (
                f"the file lacks `{EXISTING} = true`, so it is for `regrow create`. To write one "
                "for an existing cluster: regrow init --from-cluster"
            )
            if EXISTING in content:
                value = quoted(content[EXISTING])
                cause = f"{EXISTING} is {value}; it must be true, without quotation marks"
            raise DeploymentError(_listed([(self.line((EXISTING,)), cause)]))
        content = self.known_fields((), content, (*FIELDS, *SECTIONS))
        name = ""
        with self.at("name"):
            name = name_in(content)
        tables = {}
        for section in SECTIONS:
            with self.at(section):
                tables[section] = self.optional_table(content, section)
        control_planes = self.group(
            ("control_planes",), tables["control_planes"], CONTROL_PLANE_TAGS, CONTROL_PLANE_STAGES
        )
        if control_planes.tags.get(HOLD_LAUNCHES_TAG) == "":
            cause = "cannot be false, because healed control planes must join one at a time"
            self.report(("control_planes", "hold_launches"), cause)
        kms_key = content.get("kms_key")
        if kms_key is not None and not is_valid_choice(kms_key):
            self.refuse_value(("kms_key",), kms_key, CHOICES)
        return ExistingSpec(
            file=file,
            lines=self.lines,
            name=name,
            control_planes=control_planes,
            workers=tuple(self.worker_tables(("workers",), tables["workers"])),
            api=self.api(content.get("api")),
            network=self.network(tables["network"]),
            remove_hooks=self.hook_names(content.get("remove_hooks", [])),
            kms_key=kms_key,
            backups=self.backups(content),
            listeners=self.each_listener(tables["tell"]),
            settings=self.each_setting(tables["settings"]),
            limits=self.each_limit(tables["limits"]),
            rules=self.each_rule(tables["account"]),
        )

    def api(self, given: object) -> str | None:
        if given is None:
            return None
        address = str(given).removeprefix("https://").removesuffix("/")
        if not (isinstance(given, str) and _ADDRESS.fullmatch(address)):
            self.refuse_value(("api",), given, 'HOST:PORT, such as "api.example.org:6443"')
        return address

    def network(self, given: Table) -> Network | None:
        table = self.known_fields(("network",), given, NETWORK_FIELDS)
        if table == {"subnets": OUTSIDE_VPC}:
            return Network()
        ids = []
        for name, prefix in NETWORK_FIELDS.items() if table else ():
            listed = as_list(table.get(name))
            form = re.compile(f"{prefix}-[0-9a-f]{{8,17}}")
            if name not in table:
                self.report(
                    ("network", name), "is missing; subnets and security groups go together"
                )
            elif listed and isinstance(listed, list) and all(map(form.fullmatch, map(str, listed))):
                ids.append(tuple(dict.fromkeys(listed)))
            else:
                alone = f', or "{OUTSIDE_VPC}" without security_groups' * (name == "subnets")
                wanted = f'a list of ids such as ["{prefix}-0123abcd"]{alone}'
                self.refuse_value(("network", name), table[name], wanted)
        return Network(*ids) if len(ids) == len(NETWORK_FIELDS) else None

    def hook_names(self, given: object) -> tuple[str, ...]:
        names = as_list(given)
        if not isinstance(names, list) or not all(
            isinstance(name, str) and _HOOK.fullmatch(name) for name in names
        ):
            self.refuse_value(("remove_hooks",), given, "a list of names of lifecycle hooks")
            return ()
        for name in names:
            if name.startswith(OWN_HOOK_PREFIX):
                cause = f"has {name}, which is Regrow's own; the stage of a group decides about it"
                self.report(("remove_hooks",), cause)
        return tuple(dict.fromkeys(names))

    def backups(self, content: Table) -> BackupChoices:
        backs_up = content.get("back_up_authorities", True)
        if not isinstance(backs_up, bool):
            wanted = "true or false, without quotation marks"
            self.refuse_value(("back_up_authorities",), backs_up, wanted)
        with self.at(READERS_FIELD):
            readers = self.snapshot_readers(content.get(READERS_FIELD, []))
        return BackupChoices(backs_up, readers)

    def each_listener(self, given: Table) -> AlertTargets:
        listeners = AlertTargets()
        for name, value in given.items():
            with self.at("tell", name):
                read = self.listeners({name: value})
                if not self.wrong:
                    listeners = replace(listeners, **{name: getattr(read, name)})
        return listeners

    def each_setting(self, given: Table) -> dict[str, str]:
        settings: dict[str, str] = {}
        # Other settings must be shorter than the deadline, wherever it stands.
        for name in sorted(given, key=lambda name: name != rows.DRAIN_DEADLINE.name):
            if name in SET_BY_FIELDS:
                self.report(("settings", name), f"is set by {SET_BY_FIELDS[name]}; remove it")
            elif name in ONLY_IF_CREATED:
                self.report(("settings", name), "is only for clusters that `regrow create` made")
            else:
                with self.at("settings", name):
                    # The earlier ones are repeated, because two valid values may contradict.
                    settings = self.settings({**settings, name: given[name]}) or settings
        return settings

    def each_limit(self, given: Table) -> tuple[Limit, ...]:
        known = len(self.problems)
        for scope, section in given.items():
            with self.at("limits", scope):
                limits = self.table(f"limits.{excerpt(scope)}", section)
            for name, change in limits.items():
                with self.at("limits", scope, name):
                    self.limits({scope: {name: change}})
        return self.limits(given) if len(self.problems) == known else ()

    def each_rule(self, given: Table) -> AccountRules:
        known = len(self.problems)
        for name, value in given.items():
            with self.at("account", name):
                self.rules({name: value})
        return self.rules(given) if len(self.problems) == known else AccountRules()

    def worker_tables(self, path: KeyPath, given: Table) -> Iterator[GroupTable]:
        """TOML reads `[workers.nodes.example.org]` as tables in tables. Take it as one name."""
        for name, value in given.items():
            at = (*path, name)
            if not isinstance(value, dict):
                self.report(at, 'needs the table of a group; [workers."*"] is that of all groups')
                continue
            inner = {
                key: one
                for key, one in value.items()
                if isinstance(one, dict) and key != "conditions" and key not in WORKER_TAGS
            }
            own = {key: one for key, one in value.items() if key not in inner}
            if own or not inner:
                yield self.group(at, own, WORKER_TAGS, WORKER_STAGES)
            yield from self.worker_tables(at, inner)

    def group(
        self, path: KeyPath, given: Table, tags: Mapping[str, str], stages: Collection[Stage]
    ) -> GroupTable:
        table = self.known_fields(path, given, ("stage", *tags, "conditions"))
        stage = next((one for one in stages if one == table.get("stage")), None)
        if "stage" in table and stage is None:
            self.refuse_value((*path, "stage"), table["stage"], f"one of {', '.join(stages)}")
        values, lines = {}, {}
        for name, tag in tags.items():
            if name in table:
                values[tag] = self.tag((*path, name), tag, table[name])
                lines[tag] = self.line((*path, name))
        at = (*path, "conditions")
        shown = excerpt(".".join(at), 200)
        with self.at(*at):
            rules = self.table(shown, table.get("conditions", {}))
        for key, given_rules in rules.items():
            for name, rule in with_whole_keys({key: given_rules}):
                with self.at(*at, key):
                    read = read_conditions(shown, {name: rule}, self.wrong) if rule != "" else {}
                values[RULE_TAG + name] = read.get(name, "")
                lines[RULE_TAG + name] = self.line((*at, key))
        return GroupTable(".".join(path[1:]), self.line(path), stage, values, lines)

    def tag(self, path: KeyPath, tag: str, given: object) -> str:
        """Return the tag's value. It is empty if the group must not have the tag."""
        if isinstance(given, bool):
            given = "yes" if given else "no"
        if tag == CONDITIONS_TAG and isinstance(listed := as_list(given), list):
            given = " ".join(listed) if all(isinstance(one, str) for one in listed) else given
        if not isinstance(given, (str, int)):
            self.refuse_value(path, given, "a string, a whole number, true or false")
            return ""
        value = " ".join(str(given).split())
        if tag in (WINDOW_TAG, MAX_AGE_TAG, PERCENT_TAG):
            # `tag_errors` reports the same mistake.
            with suppress(ValueError):
                value = usual_spelling(tag, value)
        if value and (errors := tag_errors(tag, value)):
            self.report(path, f"is not valid: {'; '.join(errors)}")
        return "" if (tag, value) == (HOLD_LAUNCHES_TAG, "no") else value
