"""Paste printed commands into a shell, in which the real AWS CLI calls the local AWS."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from lab.paths import SHELL_PROGRAMS
from tests.lab.cloud.machines.rig import Aws

_COMMAND = re.compile(r"(?:^|(?<=: ))(?:\w+=\$\()?aws [a-z0-9]+ [a-z-]+ .*", re.MULTILINE)


def follow(advice: str, aws: Aws, *, default_region: str = "us-east-1") -> str:
    """Run each `aws` command of the text as it is printed, and return their output."""
    commands = _COMMAND.findall(advice)
    assert commands, advice
    return paste(commands, aws, default_region=default_region)


def paste(commands: list[str], aws: Aws, *, default_region: str = "us-east-1") -> str:
    environment = {
        "PATH": f"{SHELL_PROGRAMS}:{Path(sys.executable).parent}:{os.defpath}",
        "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
        "AWS_ENDPOINT_URL": aws.cloud.endpoint,
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": default_region,
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    script = "\n".join(commands)
    done = subprocess.run(
        ["sh", "-euc", script], env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{script}\n{done.stderr}"
    return done.stdout
