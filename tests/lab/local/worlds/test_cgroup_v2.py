"""Machines also work on a host with cgroup v2.

On a host with cgroup v1, the test mounts the v2 tree over the existing one in a separate mount
namespace. The controllers may still belong to v1. The test therefore covers placing, freezing and
ending processes, but not their limits.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from lab.host.probe import CONTROLLERS_FILE_V2

AS_VERSION_2 = """
umount --lazy /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
before=$(cat /sys/fs/cgroup/cgroup.subtree_control)
code=0
"$@" || code=$?
for name in $(cat /sys/fs/cgroup/cgroup.subtree_control); do
    case " $before " in
        *" $name "*) ;;
        *) echo "-$name" > /sys/fs/cgroup/cgroup.subtree_control ;;
    esac
done
exit $code
"""
PROMISES = "killed or frozen or reboot or command_runs or start_that_fails or sees_itself"


# Another mount would also reset the options of such a host's own mount, such as `nsdelegate`.
@pytest.mark.skipif(CONTROLLERS_FILE_V2.exists(), reason="test_machines.py already runs on v2 here")
def test_machines_also_work_with_cgroup_version_2() -> None:
    tests = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        str(Path(__file__).with_name("test_machines.py")),
        "-k",
        PROMISES,
    ]
    alone = ["unshare", "--mount", "sh", "-c", AS_VERSION_2, "sh", *tests]
    done = subprocess.run(alone, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, done.stdout
    assert " passed" in done.stdout
