"""The cluster file and the limits file, as editors save them and as nobody should write them."""

import json

import pytest

from functions.settings import Settings
from regrow.basics.errors import DeploymentError
from regrow.basics.typed_files import DEEPEST, LARGEST_MIB, read_json
from regrow.cluster.file.cluster_spec import read_spec
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import template

TOP = 'name = "mine"\nimage = "ami-1"\n'
CLUSTER = TOP + "# Größe\n[workers.worker]\ncount = 3\n"
LIMITS = '{"machine":\n {"DiskUsedPercent": {"above": 90}}}\n'
HUGE = "x" * 200_000


@pytest.fixture
def saved(tmp_path):
    def save(text, encoding="utf-8"):
        file = tmp_path / "typed"
        file.write_bytes(text.encode(encoding))
        return file

    return save


def refusal(read, file):
    with pytest.raises(DeploymentError) as raised:
        read(file)
    return str(raised.value).removeprefix(str(file))


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize(("read", "text"), [(read_spec, CLUSTER), (read_limits, LIMITS)])
def test_a_file_means_the_same_however_it_is_saved(saved, read, text, encoding, line_end):
    expected = read(saved(text))
    assert read(saved(text.replace("\n", line_end), encoding)) == expected


@pytest.mark.parametrize(
    ("read", "text", "character"),
    [
        (read_spec, CLUSTER.replace("count = ", "count =\xa0"), "NO-BREAK SPACE"),
        (read_limits, LIMITS.replace('"above"', "“above”"), "LEFT DOUBLE QUOTATION MARK"),
    ],
)
def test_a_character_from_a_web_page_is_named(saved, read, text, character):
    assert refusal(read, saved(text)).endswith(f"the character there is {character}")


@pytest.mark.parametrize("version", ["1.36.3", "v1.36"])
def test_a_version_without_quotation_marks_gets_a_hint(saved, version):
    assert read_spec(saved(f'kubernetes = "{version}"\n{CLUSTER}')).kubernetes
    assert "quotation marks" in refusal(read_spec, saved(f"kubernetes = {version}\n{CLUSTER}"))


def test_the_code_page_is_not_guessed(saved):
    text = CLUSTER + '[tell]\nemail = "jörg@example.org"'
    assert read_spec(saved(text)).listeners.email == "jörg@example.org"
    assert refusal(read_spec, saved(text, "cp1252")) == " is not text in line 3; save it as UTF-8"


@pytest.mark.parametrize(("read", "text"), [(read_spec, CLUSTER), (read_limits, LIMITS)])
def test_a_file_may_have_the_stated_size_and_no_more(saved, read, text):
    largest = text + " " * ((LARGEST_MIB << 20) - len(text.encode()))
    assert read(saved(largest)) == read(saved(text))
    assert refusal(read, saved(largest + " ")) == " is larger than 16 MiB"


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (read_spec, "a = " + "[" * 5000 + "]" * 5000),
        (read_spec, "a = " + "{a = " * DEEPEST + "1" + "}" * DEEPEST),
        (read_spec, "a" + ".a" * 5000 + " = 1"),
        (read_spec, "[a" + " . 'a'.\"a\"" * 2000 + "]"),
        (read_limits, "[" * 100_000),
        (read_limits, "[" * (DEEPEST + 1) + "]" * (DEEPEST + 1)),
    ],
    ids=["lists", "tables", "key", "heading", "unclosed", "one too deep"],
)
def test_deep_nesting_gets_one_sentence(saved, read, text):
    assert refusal(read, saved(text)) == " is nested more than 200 levels deep"


def test_a_file_may_have_the_stated_depth(saved):
    text = "[" * DEEPEST + "]" * DEEPEST
    assert read_json(saved(text)) == json.loads(text)


@pytest.mark.parametrize("number", ["9" * 5000, "0x" + "f" * 5000], ids=["decimal", "hex"])
def test_a_number_that_python_cannot_print_gets_one_sentence(saved, number):
    assert refusal(read_spec, saved(f"{CLUSTER}minimum = {number}")).endswith("too many digits")


@pytest.mark.parametrize("bound", ["NaN", "Infinity", "-Infinity", "1e999", "1e200"])
def test_a_limit_must_be_a_value_that_a_metric_can_have(saved, bound):
    assert "is not a number" in refusal(read_limits, saved(LIMITS.replace("90", bound)))
    in_toml = bound.lower().replace("infinity", "inf")
    text = f"{CLUSTER}[limits.machine]\nDiskUsedPercent.above = {in_toml}"
    assert f"above: {in_toml} is not a number" in refusal(read_spec, saved(text))


def test_a_limit_with_a_fraction_reaches_its_alarm_as_a_number(saved):
    spec = read_spec(saved(f"{CLUSTER}[limits.machine]\nClockOffsetMs.above = 1_000.50"))
    alarms = template(spec.limits, cluster="mine", topic_arn="arn:aws:sns:us-east-1:1:a")
    assert "1000.5" in alarms
    assert "1_000" not in alarms


def test_a_section_of_limits_is_not_dropped_for_a_second_one_of_its_name(saved):
    twice = '{"machine": {"CpuUsedPercent": null}, "machine": {"ClockOffsetMs": null}}'
    assert "'machine' twice" in refusal(read_limits, saved(twice))


@pytest.mark.parametrize("value", ["12.4", "12.40", "1e3", "0.00", "12", "true", "2024-01-31"])
def test_a_label_without_quotes_stays_as_it_was_typed(saved, value):
    spec = read_spec(saved(f"{CLUSTER}labels = {{ cuda = {value} }}"))
    assert spec.workers["worker"]["NodeLabels"] == f"cuda={value}"


@pytest.mark.parametrize("text", [HUGE, r"\u001b[2J"], ids=["huge", "escape"])
@pytest.mark.parametrize(
    "lines",
    [
        'pod_cidr = "@"',
        'api_address = "@"',
        '"@" = 1',
        'network = "@"',
        'network = { subnets = ["a"], "@" = 1 }',
        'network.subnets = [1, "@"]',
        'workers."@".terminate_hook_timeout_s = 120\nsettings.REGROW_DRAIN_DEADLINE_S = 20000',
        'workers.a.labels.a = "@"',
        'workers.a.labels."kubernetes.io/@" = "a"',
        'tell."@" = "a"',
        'tell.slack = "$@"',
        'settings."@" = 1',
        'settings.REGROW_ALERT_LEVEL = "@"',
        'limits."@" = 1',
        'limits.machine."@" = 1',
        'limits.machine.CpuUsedPercent = { above = "@", for_minutes = "@" }',
        '["@"]\n["@"]',
    ],
)
def test_an_error_repeats_only_the_escaped_beginning_of_a_value(saved, lines, text):
    message = refusal(read_spec, saved(TOP + lines.replace("@", text)))
    assert "xxx..." in message or r"\x1b[2J" in message
    assert len(message) < 2000
    assert "\x1b" not in message


def test_an_error_lists_only_the_first_problems(saved):
    message = refusal(read_spec, saved(CLUSTER + "".join(f"f{n} = 1\n" for n in range(1000))))
    assert len(message.splitlines()) == 21
    assert message.endswith("and 980 more")


def test_no_setting_repeats_a_huge_value():
    names = Settings.names_with_a_default()
    _, errors = Settings.of_choices(dict.fromkeys(names, "!" + HUGE))
    assert len(errors) == len(names)
    assert max(map(len, errors)) < 500
