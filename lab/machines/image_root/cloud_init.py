"""Run the scripts that cloud-init runs on a real instance, as root.

At each boot, the scripts in `scripts/per-boot` run first. User data that starts with `#!` runs only
once in the life of an instance. As with cloud-init, it counts as run as soon as it starts. If the
machine dies before the end of the script, the script does not run again.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

METADATA = "http://169.254.169.254/latest"
EACH_BOOT = Path("/var/lib/cloud/scripts/per-boot")
GIVE_UP_AFTER_S = 120.0
"""How long one request to the metadata service is retried."""


def say(text: str) -> None:
    """Print a line with the time to the machine's console."""
    now = time.strftime("%H:%M:%S")
    print(f"{now} cloud-init: {text}", flush=True)


def request(method: str, path: str, headers: dict[str, str]) -> bytes | None:
    """Call the metadata service, and return its answer. Return None for status 404.

    All other failures are retried. After `GIVE_UP_AFTER_S`, the program exits with the last error.
    """
    url = f"{METADATA}/{path}"
    deadline = time.monotonic() + GIVE_UP_AFTER_S
    no_proxy = urllib.request.ProxyHandler({})
    opener = urllib.request.build_opener(no_proxy)
    while True:
        try:
            call = urllib.request.Request(url, method=method, headers=headers)  # noqa: S310
            with opener.open(call, timeout=5) as answer:
                return bytes(answer.read())
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            reason: Exception = error
        except OSError as error:
            reason = error
        if time.monotonic() > deadline:
            raise SystemExit(
                f"cloud-init: {method} {path} at the metadata service failed: {reason}"
            )
        time.sleep(0.2)


def run(file: Path) -> int:
    """Run a script, and return its exit code.

    Its output goes to cloud-init's log and to the console of the machine. The call returns only
    when the output is closed. So a background process that inherits the output delays the return.
    """
    read_end, write_end = os.pipe()
    # Do not end at SIGTERM, because the script may still write something during a shutdown. Without
    # a reader of the pipe, that would kill the script.
    signal.signal(signal.SIGTERM, lambda *_: None)
    process = subprocess.Popen([str(file)], cwd="/", stdout=write_end, stderr=write_end)
    os.close(write_end)
    log_file = Path("/var/log/cloud-init-output.log")
    with log_file.open("ab", buffering=0) as log:
        while chunk := os.read(read_end, 65536):
            log.write(chunk)
            os.write(sys.stdout.fileno(), chunk)
    return process.wait()


def main() -> None:
    """Run the scripts of each boot. Then run the user data, if this is the first boot.

    A directory with the instance's ID records that the user data has started.
    """
    for boot_script in sorted(EACH_BOOT.glob("*")):
        exit_code = run(boot_script)
        say(f"{boot_script.name} ended with exit code {exit_code}")
    headers = _token_headers()
    instance_id = request("GET", "meta-data/instance-id", headers)
    if instance_id is None:
        raise SystemExit("cloud-init: the metadata service does not know this machine.")
    directory = Path("/var/lib/cloud/instances") / instance_id.decode()
    if directory.exists():
        say("user data was run at an earlier boot of this machine")
        return
    script = request("GET", "user-data", headers)
    directory.mkdir(parents=True)
    if not script or not script.startswith(b"#!"):
        say("no script in the user data")
        return
    _run_user_data(script, directory)


def _token_headers() -> dict[str, str]:
    """Get a session token for ten minutes, and return the headers that carry it.

    Exit the program if the metadata service gives no tokens.
    """
    token = request("PUT", "api/token", {"X-aws-ec2-metadata-token-ttl-seconds": "600"})
    if token is None:
        raise SystemExit("cloud-init: the metadata service gives no tokens (IMDSv2).")
    return {"X-aws-ec2-metadata-token": token.decode()}


def _run_user_data(script: bytes, directory: Path) -> None:
    """Save the script in the instance's directory, and run it.

    The console gets its exit code and its duration. A failed script is not run again.
    """
    file = directory / "user-data.txt"
    file.write_bytes(script)
    file.chmod(0o700)
    started_s = time.monotonic()
    code = run(file)
    took_s = time.monotonic() - started_s
    say(f"user data ended with exit code {code} after {took_s:.1f} s")


if __name__ == "__main__":
    main()
