"""Builds the zip that every function runs: the app, its requirements and their byte code.

chalice would make a zip without byte code. Each cold start would then compile all imports, which
takes 1.3 s instead of 0.25 s. chalice accepts an existing zip in its own folder, so this module
puts one there.

Python does not compare this byte code with its source. The times of files in a zip would make
Python reject any other kind.
"""

from __future__ import annotations

import hashlib
import inspect
import os
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import chalice
import chalice.app
from chalice.deploy.packager import (
    DependencyBuilder,
    LambdaDeploymentPackager,
    MissingDependencyError,
    NoSuchPackageError,
    PackageDownloadError,
)
from chalice.utils import UI, OSUtils

from infra.deployment.chalice_project import Project
from infra.deployment.errors import DeploymentError

Say = Callable[[str], None]
# This is part of every cache key. Change it when the content of a package changes.
LAYOUT = "3"
SIZE_LIMIT_MB = 15.0
EXCLUDED = {"tests", "test", "testing", "bin", "docs"}
UNUSED_DEPENDENCIES = (
    # chalice does this job. The functions only use Logger and Metrics.
    "aws_lambda_powertools/event_handler",
    # All utilities except jmespath_utils, which Logger imports.
    "aws_lambda_powertools/utilities/[!_j]*",
    # cffi compiles bindings. cryptography needs only its runtime part, _cffi_backend.
    "cffi",
    "pycparser",
    # A faster reader for files that no function reads.
    "yaml/_yaml.*",
)
"""Parts of the requirements that nothing here imports. Together they have some megabytes."""
RUNTIME = f"python{sys.version_info[0]}.{sys.version_info[1]}"
EPOCH = (1980, 1, 1, 0, 0, 0)


@dataclass(frozen=True)
class Package:
    path: Path
    sha256: str
    size: int

    @property
    def size_mb(self) -> float:
        return self.size / 1e6


def build_package(project: Project, cache: Path, say: Say) -> Package:
    """Put the package where chalice looks for it. The cache only saves time."""
    requirements = project.directory / "requirements.txt"
    key = _tree_digest(project.directory, _requirements_key(requirements))
    stored = cache / "packages" / f"{key}.zip"
    if stored.exists():
        say("package: unchanged since the last build")
    else:
        dependencies = fetch_requirements(requirements, cache, say)
        _in_one_step(stored, lambda path: _write_zip(path, project, dependencies))
    target = Path(_packager().deployment_package_filename(str(project.directory), RUNTIME))
    if target.parent.exists():
        shutil.rmtree(target.parent)
    target.parent.mkdir(parents=True)
    shutil.copyfile(stored, target)
    content = target.read_bytes()
    package = Package(target, hashlib.sha256(content).hexdigest(), len(content))
    if package.size_mb > SIZE_LIMIT_MB:
        raise DeploymentError(
            f"the package has {package.size_mb:.1f} MB, more than {SIZE_LIMIT_MB:.0f}; see what "
            "requirements.txt adds"
        )
    return package


def _packager() -> LambdaDeploymentPackager:
    return LambdaDeploymentPackager(OSUtils(), DependencyBuilder(OSUtils()), UI())


def _requirements_key(requirements: Path) -> str:
    return _digest(LAYOUT, RUNTIME, chalice.__version__, requirements.read_text())


def fetch_requirements(requirements: Path, cache: Path, say: Say) -> Path:
    """Return a folder with the requirements and their dependencies, compiled for Lambda's platform.

    They are fetched and built only once.
    """
    folder = cache / "packages" / f"requirements-{_requirements_key(requirements)}"
    if folder.exists():
        return folder
    say("package: fetching requirements (once for these requirements)")

    def build(path: Path) -> None:
        path.mkdir()
        abi = LambdaDeploymentPackager._RUNTIME_TO_ABI[RUNTIME]
        try:
            DependencyBuilder(OSUtils()).build_site_packages(abi, str(requirements), str(path))
        except MissingDependencyError as missing:
            names = ", ".join(sorted(package.identifier for package in missing.missing))
            raise DeploymentError(
                f"no build of {names} fits Lambda's {RUNTIME}; pin a version that has one"
            ) from missing
        except (NoSuchPackageError, PackageDownloadError) as failure:
            raise DeploymentError(
                f"the requirements could not be fetched from PyPI: {failure}"
            ) from failure
        _delete_unused(path)
        _compile(path)

    _in_one_step(folder, build)
    return folder


def _delete_unused(dependencies: Path) -> None:
    folders = [path for path in dependencies.rglob("*") if path.is_dir()]
    for folder in folders:
        if folder.name in EXCLUDED:
            shutil.rmtree(folder, ignore_errors=True)
    for pattern in UNUSED_DEPENDENCIES:
        for path in list(dependencies.glob(pattern)):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    # `_write_zip` adds the part of chalice that runs in Lambda.
    shutil.rmtree(dependencies / "chalice", ignore_errors=True)


def _write_zip(path: Path, project: Project, dependencies: Path) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        app = Path(temporary)
        (app / "chalice").mkdir()
        shutil.copyfile(inspect.getfile(chalice), app / "chalice" / "__init__.py")
        shutil.copyfile(inspect.getfile(chalice.app), app / "chalice" / "app.py")
        shutil.copyfile(project.directory / "app.py", app / "app.py")
        shutil.copytree(project.directory / "vendor", app, dirs_exist_ok=True)
        _compile(app)
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=9) as package:
            for root in (app, dependencies):
                for file in _files(root):
                    entry = zipfile.ZipInfo(str(file.relative_to(root)), EPOCH)
                    entry.external_attr = 0o100644 << 16
                    entry.compress_type = zipfile.ZIP_DEFLATED
                    package.writestr(entry, file.read_bytes())


def _compile(folder: Path) -> None:
    """Write byte code beside each source, with the paths that the files have in Lambda.

    The fixed hash seed makes the byte code the same in every run.
    """
    command = [sys.executable, "-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash"]
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    # This variable would put the byte code into another folder.
    environment.pop("PYTHONPYCACHEPREFIX", None)
    done = subprocess.run(
        [*command, "-s", str(folder), "-p", "/var/task", str(folder)],
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise DeploymentError(
            f"the package holds Python that does not compile: {done.stdout.strip()[-500:]}"
        )


def _in_one_step(target: Path, build: Callable[[Path], None]) -> None:
    """Build in a temporary folder beside the target, then rename.

    So neither an interrupted build nor two builds at once leave an incomplete target.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".building-") as temporary:
        built = Path(temporary) / target.name
        build(built)
        try:
            built.rename(target)
        except OSError:
            # If the target exists, another build with the same content was faster.
            if not target.exists():
                raise


def _files(folder: Path) -> Iterator[Path]:
    return (path for path in sorted(folder.rglob("*")) if path.is_file())


def _tree_digest(directory: Path, key: str) -> str:
    parts: list[str | bytes] = [key]
    for path in [directory / "app.py", *_files(directory / "vendor")]:
        parts += [str(path.relative_to(directory)), path.read_bytes()]
    return _digest(*parts)


def _digest(*parts: str | bytes) -> str:
    digest = hashlib.sha256()
    for part in parts:
        content = part.encode() if isinstance(part, str) else part
        digest.update(len(content).to_bytes(8, "big") + content)
    return digest.hexdigest()[:40]
