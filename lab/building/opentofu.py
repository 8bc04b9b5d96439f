"""Fetch OpenTofu and the AWS provider from conda-forge, and run them without a registry."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from lab.building.cache import cache_root, digest, make_once
from lab.building.prebuilt import Package, fetch
from lab.paths import WorldError
from lab.progress import Progress

_PROVIDERS = "plugins/registry.terraform.io/hashicorp/aws/6.25.0/linux_amd64"
PACKAGES = (
    Package(
        "opentofu",
        "1.11.5",
        "ha770c72_0",
        "e960bb0f76a530a78c50a36f9e4cbfc69c64dcf2162382a1d250afa7f8dca27b",
        ("bin/tofu",),
    ),
    Package(
        "terraform-provider-aws",
        "6.25.0",
        "h520bb56_0",
        "65e8f7a698b14a4083a9a9bccf250386bcfd6eb18e4a39652be5a4eb42121035",
        (f"{_PROVIDERS}/terraform-provider-aws_v6.25.0",),
    ),
)
"""Newer providers call CloudWatch in CBOR, which moto does not speak."""
_SETTINGS = """provider_installation {{
  dev_overrides {{
    "hashicorp/aws" = "{folder}"
  }}
}}
"""


@dataclass(frozen=True)
class OpenTofu:
    """Runs `tofu` in `folder`. `environment` names the local AWS and its credentials."""

    programs: Path
    folder: Path
    environment: Mapping[str, str]

    def run(self, *arguments: str) -> str:
        """Return the output of a command. Raise WorldError if its exit code is not 0."""
        settings = self.folder / "tofurc"
        settings.write_text(_SETTINGS.format(folder=self.programs / _PROVIDERS))
        own = {
            "TF_CLI_CONFIG_FILE": str(settings),
            "CHECKPOINT_DISABLE": "1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        done = subprocess.run(
            [self.programs / "tofu", *arguments, "-no-color"],
            cwd=self.folder,
            env={**self.environment, **own},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            output = (done.stdout + done.stderr)[-6000:]
            raise WorldError(
                f"`tofu {' '.join(arguments)}` exited with status {done.returncode}: {output}"
            )
        return done.stdout

    def configure(self, source: str, **variables: object) -> None:
        """Call the module at `source`. These variables override those of an existing main.tf."""
        name = "main_override" if (self.folder / "main.tf").exists() else "main"
        module = {"module": {"regrow": {"source": source, **variables}}}
        (self.folder / f"{name}.tf.json").write_text(json.dumps(module))
        configuration = {
            "provider": {
                "aws": {"s3_use_path_style": True, "ignore_tags": {"key_prefixes": ["regrow:"]}}
            },
            "output": {"regrow": {"value": "${module.regrow}"}},
        }
        (self.folder / "provider.tf.json").write_text(json.dumps(configuration))
        self.run("get")

    def apply(self) -> None:
        self.run("apply", "-auto-approve")

    def planned(self) -> list[str]:
        """Return a line for each resource that the next apply would change."""
        messages = map(json.loads, self.run("plan", "-json").splitlines())
        return [one["@message"] for one in messages if one["type"] == "planned_change"]


def ensure(progress: Progress | None = None) -> Path:
    """Return the directory with both programs. Fetch them first if they are not in the cache."""
    progress = progress or Progress()

    def make(directory: Path) -> None:
        progress.say("Fetching OpenTofu and the AWS provider from conda-forge (1.3 GB on disk).")
        with progress.watching(lambda: "OpenTofu: downloading"):
            fetch(PACKAGES, directory)

    key = digest(*(package.sha256 for package in PACKAGES))
    return make_once(cache_root() / "programs" / f"opentofu-{key}", make, progress)
