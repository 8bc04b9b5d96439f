"""One trial from its checks to its removal."""

from __future__ import annotations

import getpass
import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import click

from functions.domain.objects.printable import printable_lines
from regrow import PROJECT
from regrow.asking import Confirmation
from regrow.aws import trial_names
from regrow.aws.account_rules import AccountRules
from regrow.aws.preflight import require_checks
from regrow.aws.quotas import concurrency_checks
from regrow.basics.advice import follow_up
from regrow.basics.progress import Progress
from regrow.basics.signals import ending_like_ctrl_c
from regrow.basics.tables import aligned
from regrow.basics.version import own_version
from regrow.cluster.create.checking import check
from regrow.cluster.create.cost import hourly_usd
from regrow.cluster.create.prices import PriceList
from regrow.cluster.file.cluster_spec import read_spec
from regrow.cluster.file.first_file import KUBERNETES
from regrow.connecting.tunnel import find_plugin
from regrow.deploy.deploying import is_aws, reject_ended_runtime
from regrow.deploy.packaging import build_folder
from regrow.deploy.packaging.package import prebuild_package
from regrow.errors import (
    IN_TROUBLE,
    INTERRUPTED,
    NOT_READ,
    UserMustActError,
    aws_errors,
)
from regrow.installation import Account
from regrow.trial import plan
from regrow.trial.cluster import NotTriedError, TrialCluster
from regrow.trial.fitting import write_fitting_file
from regrow.trial.playing import CREATION, play_all, say
from regrow.trial.redaction import Redactor
from regrow.trial.report import FAILED, PASSED, Outcome, Report, summary
from regrow.trial.scene import Script
from regrow.trial.scripts import SCRIPTS
from regrow.trial.stacks import Removal, existing_trials, remove_trial


def run_trial(
    account: Account,
    confirmation: Confirmation,
    rules: AccountRules,
    *,
    only: Sequence[str],
    system: str,
    instance_type: str | None,
    html: Path | None,
    output: str,
) -> int:
    """Return the exit code."""
    name, session = trial_names.new_name(), account.session
    rules = replace(rules, tags={**rules.tags, trial_names.TAG: name})
    with aws_errors():
        account.client("sts").get_caller_identity()
    try:
        find_plugin()
    except UserMustActError as missing:
        if not confirmation.dry_run:
            raise
        say(f"Before the real trial: {missing.message}")
    reject_ended_runtime(session, sys.version_info[:2])
    with TemporaryDirectory(prefix="regrow-") as folder:
        file = Path(folder, f"{name}.toml")
        wanted = [one for one in SCRIPTS if not only or one.name in only]
        # `check` repeats some of these calls.
        say_once, chosen = cache(say), [one.name for one in wanted]
        fit = write_fitting_file(
            file, rules, session, say_once, scenes=chosen, system=system, given_type=instance_type
        )
        skipped = fit.skipped
        scripts = [one for one in wanted if one.name not in skipped]
        spec, prices = read_spec(file), PriceList(session)
        hourly, scenes_min = hourly_usd(spec, prices), sum(one.minutes for one in scripts)
        cost = plan.Cost.of(hourly, scenes_min, fit.instance_type)
        quotas = list(plan.room_checks(fit.size, scripts, wanted, account))
        quotas += concurrency_checks(account.client("lambda"))
        require_checks("the account", [*quotas, plan.cost_check(cost)])
        check(spec, session, say_once)
        report = _first_report(name, account, system, html or Path(f"regrow-{name}.html"))
        report.about["instance_type"] = fit.instance_type
        report.about["size"] = str(fit.size)
        for outcome in report.scenes[1:]:
            if outcome.name not in {one.name for one in scripts}:
                outcome.unfinished = skipped.get(outcome.name, "--only has left it out")
        if not prices.problem:
            report.answers.give("prices", hourly is not None)
        confirmation.about(account).ask(plan.plan_text(name, scripts, fit, cost, str(report.file)))
        prebuild_package(PROJECT, build_folder.cache(), say)
        # A report that cannot be written must stop the trial before it makes anything.
        report.write()
        ends_at = datetime.now(UTC) + timedelta(minutes=plan.deadline_min(scenes_min))
        code = _play_and_remove(TrialCluster(account, file, rules, ends_at), scripts, report)
    data = report.to_data()
    rows = aligned([(one["name"], one["result"], one["reason"]) for one in data["scenes"]])
    text = "\n".join(["", *rows, "", summary(data), f"The report: {report.file}"])
    click.echo(json.dumps(data, indent=2) if output == "json" else printable_lines(text))
    return code


def _first_report(name: str, account: Account, system: str, file: Path) -> Report:
    about = {
        "trial": name,
        "source": "aws" if is_aws(account.session) else "simulation",
        "region": account.region_name,
        "began_at": f"{datetime.now(UTC):%F %TZ}",
        "regrow": own_version(),
        "kubernetes": KUBERNETES,
        "system": system,
    }
    creation = Outcome(CREATION, "`regrow create` builds an image and makes the cluster")
    scenes = [creation, *(Outcome(one.name, one.fault) for one in SCRIPTS)]
    return Report(file, Redactor(_private_names(account)), about, scenes)


def _private_names(account: Account) -> Iterator[str]:
    caller = account.client("sts").get_caller_identity()
    yield from (caller["UserId"], *caller["Arn"].split("/")[1:], str(Path.home()))
    yield account.profile or ""
    # A container may have no name for its user.
    with suppress(KeyError, OSError):
        yield getpass.getuser()


@ending_like_ctrl_c()
def _play_and_remove(cluster: TrialCluster, scripts: Sequence[Script], report: Report) -> int:
    is_interrupted = False
    try:
        play_all(cluster, scripts, report)
    except NotTriedError as error:
        say(str(error))
    except KeyboardInterrupt:
        is_interrupted = True
    finally:
        say(
            f"\nRemoving {cluster.name}. If you interrupt this, its function goes on at "
            f"{cluster.ends_at:%H:%M} UTC."
        )
        report.removal = removal = _remove(cluster.name, cluster.account)
        report.answers.give("removal", not removal.by_command and not removal.left)
        report.write()
    results = {one.name: one.result for one in report.scenes}
    if removal.left or FAILED in results.values():
        return IN_TROUBLE
    if is_interrupted:
        return INTERRUPTED
    # Many accounts refuse these two faults.
    needed = {CREATION, *(one.name for one in scripts)} - {"spot", "zonal-shift"}
    return 0 if all(results[name] == PASSED for name in needed) else NOT_READ


def remove_trials(account: Account, confirmation: Confirmation, output: str) -> int:
    """Return the exit code."""
    trials = existing_trials(account.session)
    if trials:
        lines = [f"  {name}, with the deadline {ends_at}" for name, ends_at in trials.items()]
        heading = "This removes these trials with all that they have made, even if they still run:"
        confirmation.about(account).ask("\n".join([heading, *lines]))
    left = [one for name in trials for one in _remove(name, account).left]
    text = "" if left else f"Nothing is left of a trial in {account.region_name}."
    click.echo(json.dumps({"trials": list(trials), "left": left}) if output == "json" else text)
    return IN_TROUBLE if left else 0


def _remove(name: str, account: Account) -> Removal:
    removal = remove_trial(name, account.session, Progress().say)
    if removal.left:
        lines = [f"  {line}" for line in (*removal.left, *removal.errors)]
        again = follow_up("regrow", "trial", "--remove")
        say("\n".join(["This is left, and may cost money:", *lines, f"To try again: {again}"]))
    return removal
