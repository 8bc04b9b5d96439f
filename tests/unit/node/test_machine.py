"""Tests of the files that a machine reads and writes, and of their permissions."""

from __future__ import annotations

import resource
import socket
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from infra.node.base.failures import NodeError
from infra.node.base.machine import (
    Image,
    cluster_of_this_machine,
    name_in_hosts,
    read_image,
    remember_cluster,
    run,
    run_loudly,
    say,
    wait_for_runtime,
    write_secret,
)
from infra.node.image.packages import Download
from infra.node.joining.join import FIRST_PAUSE_S, LONGEST_PAUSE_S, pauses


def test_an_image_without_settings_has_the_defaults(tmp_path: Path) -> None:
    assert read_image(tmp_path / "image.json") == Image()


def test_an_image_can_have_its_own_settings(tmp_path: Path) -> None:
    path = tmp_path / "image.json"
    path.write_text('{"kubernetes_version": "v1.36.3", "skip_phases": ["addon/coredns"]}')
    assert read_image(path) == Image(kubernetes_version="v1.36.3", skip_phases=["addon/coredns"])


def test_an_unknown_setting_of_an_image_is_named(tmp_path: Path) -> None:
    path = tmp_path / "image.json"
    path.write_text('{"kubernetes_verison": "v1.36.3"}')
    with pytest.raises(NodeError, match="kubernetes_verison"):
        read_image(path)


def test_the_node_name_resolves_and_is_written_only_once(tmp_path: Path) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n# i-0abc is not here yet")
    name_in_hosts("i-0abc", "10.77.1.5", hosts)
    name_in_hosts("i-0abc", "10.77.1.5", hosts)
    assert hosts.read_text().splitlines() == [
        "127.0.0.1 localhost",
        "# i-0abc is not here yet",
        "10.77.1.5 i-0abc",
    ]


def test_a_longer_node_name_with_the_same_beginning_does_not_count(tmp_path: Path) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("10.77.1.6 i-0abcdef\n")
    name_in_hosts("i-0abc", "10.77.1.5", hosts)
    assert hosts.read_text().endswith("10.77.1.5 i-0abc\n")


def test_a_secret_file_is_readable_only_for_root_even_if_it_existed(tmp_path: Path) -> None:
    (tmp_path / "join.json").write_text("old")
    (tmp_path / "join.json").chmod(0o644)
    written = write_secret("join.json", "new", tmp_path)
    assert written.read_text() == "new"
    assert stat.S_IMODE(written.stat().st_mode) == 0o600


@contextmanager
def full_disk() -> Iterator[None]:
    """Simulate a full disk: the kernel lets this process write only ten bytes into a file."""
    before, most = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, most))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (before, most))


def test_a_machine_with_a_full_disk_still_knows_its_cluster(tmp_path: Path) -> None:
    file = tmp_path / "cluster.json"
    remember_cluster("drill", "10.77.0.10:6443", "drill-workers", file)
    with full_disk(), pytest.raises(OSError, match="File too large"):
        remember_cluster("drill", "10.77.0.10:6443", "drill-workers", file)
    assert cluster_of_this_machine(file) == ("drill", "10.77.0.10:6443", "drill-workers")


def test_a_download_that_was_written_only_in_part_is_repeated(tmp_path: Path) -> None:
    (tmp_path / "Release.key").write_text("-----BEGIN PGP PUBLIC KEY BLOCK-----")
    key = Download(tmp_path / "regrow.asc", (tmp_path / "Release.key").as_uri())
    with full_disk(), pytest.raises(OSError, match="File too large"):
        key.fix_it()
    assert key.problem() == "is not there"
    key.fix_it()
    assert key.problem() is None


def test_a_container_runtime_that_listens_is_waited_for_no_longer(tmp_path: Path) -> None:
    path = tmp_path / "containerd.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        wait_for_runtime(f"unix://{path}", wait_s=0)


def test_a_container_runtime_that_never_starts_is_an_error_that_names_it(tmp_path: Path) -> None:
    with pytest.raises(NodeError, match=r"containerd\.sock"):
        wait_for_runtime(f"unix://{tmp_path}/containerd.sock", wait_s=0)


def test_a_failed_program_is_reported_with_the_end_of_its_output() -> None:
    with pytest.raises(NodeError, match="exited with status 3: no disk"):
        run(["sh", "-c", "echo no disk >&2; exit 3"], timeout_s=10)


def test_a_missing_program_is_reported_as_missing() -> None:
    with pytest.raises(NodeError, match="is not in this image"):
        run(["no-such-program"], timeout_s=10)


def test_a_program_receives_its_input() -> None:
    assert run(["cat"], given="to the letter", timeout_s=10) == "to the letter"


def test_the_output_of_a_long_program_is_shown(capfd: pytest.CaptureFixture[str]) -> None:
    run_loudly(["sh", "-c", "echo one; echo two >&2"], timeout_s=10)
    assert capfd.readouterr().out.splitlines() == ["one", "two"]


def test_a_failed_long_program_is_reported_with_its_exit_code(
    capfd: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(NodeError, match="sh -c exited with status 3"):
        run_loudly(["sh", "-c", "echo no disk; exit 3"], timeout_s=10)
    assert capfd.readouterr().out == "no disk\n"


def test_a_long_program_that_exceeds_its_time_is_killed() -> None:
    with pytest.raises(NodeError, match="did not end within"):
        run_loudly(["sleep", "60"], timeout_s=0.1)


def test_a_long_program_that_is_missing_is_reported_as_missing() -> None:
    with pytest.raises(NodeError, match="is not in this image"):
        run_loudly(["no-such-program"], timeout_s=10)


def test_messages_appear_on_the_console_too(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    console = tmp_path / "console"
    console.touch()
    say("kubeadm join", console)
    assert console.read_text().splitlines() == ["kubeadm join"]
    assert capsys.readouterr().out == "kubeadm join\n"


def test_a_machine_without_a_console_still_prints_messages(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    say("kubeadm join", tmp_path / "none")
    assert capsys.readouterr().out == "kubeadm join\n"
    assert not (tmp_path / "none").exists()


def test_a_token_in_the_output_of_a_program_is_not_shown(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    console = tmp_path / "console"
    console.touch()
    say('the token "abcdef.0123456789abcdef" is not valid', console)
    for told in (console.read_text(), capsys.readouterr().out):
        assert "0123456789abcdef" not in told
        assert "is not valid" in told


def test_waits_stay_short_while_an_answer_is_expected_soon() -> None:
    waits = [pause for pause, _ in zip(pauses(lambda: 1.0, quick=5), range(8), strict=False)]
    assert waits[:6] == [FIRST_PAUSE_S] * 6
    assert waits[6] > FIRST_PAUSE_S


def test_waits_grow_slowly_up_to_a_limit_and_vary() -> None:
    longest = [pause for pause, _ in zip(pauses(lambda: 1.0), range(80), strict=False)]
    shortest = [pause for pause, _ in zip(pauses(lambda: 0.0), range(80), strict=False)]
    assert all(pause < 4 + sum(longest[:asked]) / 18 for asked, pause in enumerate(longest))
    assert longest == sorted(longest)
    assert longest[-1] == LONGEST_PAUSE_S
    assert all(short == long / 2 for short, long in zip(shortest, longest, strict=True))
