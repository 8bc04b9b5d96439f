"""Compile Go programs. Retry failed downloads of modules, and show how many packages are done."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from lab.building.tools import run
from lab.progress import Progress

# With this template, `go list` prints the packages that the cache does not have compiled.
STALE = "{{if .Stale}}{{.ImportPath}}{{end}}"


@dataclass(frozen=True)
class Target:
    """The programs that one `go build` compiles.

    `folder` has the Go module. Each of the `packages` becomes one program. `variables` are texts of
    the form `PACKAGE.NAME=VALUE`, which the linker sets. `tags` are Go's build tags.
    """

    folder: str
    packages: tuple[str, ...] = (".",)
    variables: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    inlined: bool = True
    """Without inlining, compiling takes a fifth less processor time and programs run slower."""
    pins: str = field(default="go", repr=False)
    """The file with the versions of the modules, without `.mod`. The default is `go.mod`."""
    title: str = field(default="", repr=False)
    """What people call these programs. The default is the name of the folder."""

    def flags(self) -> list[str]:
        """Return the build flags.

        Go compiles all packages again if a flag differs, because its cache depends on the flags.
        """
        definitions = [f"-X {variable}" for variable in self.variables]
        link = ["-s", "-w", *definitions]
        tags = ",".join(self.tags)
        compiler = "-dwarf=false" if self.inlined else "-dwarf=false -l"
        other_pins = [] if self.pins == "go" else [f"-modfile={self.pins}.mod"]
        return [
            *other_pins,
            "-trimpath",
            "-buildvcs=false",
            f"-gcflags=all={compiler}",
            f"-tags={tags}",
            f"-ldflags={' '.join(link)}",
        ]


def compile_target(
    target: Target,
    sources: Path,
    binaries: Path,
    environment: Mapping[str, str],
    progress: Progress,
) -> None:
    """Compile the target's programs into `binaries`.

    If this is interrupted, the next run compiles only the packages that are not finished.

    `sources` is the parent of the target's folder, and `environment` comes from `go_environment`.
    Raises SetupError if three attempts to fetch the modules fail, or if the compiler fails.
    """
    module = sources / target.folder
    title = target.title or target.folder
    progress.say(f"Compiling {title} from source. That takes minutes, but only once.")
    with progress.watching(lambda: f"fetching the source of {title}"):
        listing = run(
            ["go", "list", *target.flags(), "-deps", "-f", STALE, *target.packages],
            otherwise=f"The Go modules of {title} could not be fetched: check the network, "
            "or set GOPROXY to a reachable mirror, then run this again.",
            cwd=module,
            env=environment,
            attempts=3,
        )
    to_compile = set(listing.split())
    compiled: set[str] = set()

    def is_package(line: str) -> bool:
        """Return whether this line of `go build -v` names a package to compile, and count it."""
        if line not in to_compile:
            return False
        compiled.add(line)
        return True

    def describe() -> str:
        """Return the line that shows the progress."""
        if compiled == to_compile:
            return f"linking {title}"
        done = len(compiled)
        total = len(to_compile)
        percent = 100 * done // total
        return f"compiling {title}: {percent} %, {done} of {total} Go packages"

    with progress.watching(describe):
        run(
            ["go", "build", "-v", *target.flags(), "-o", f"{binaries}/", *target.packages],
            otherwise=f"{title} could not be compiled: make room if the disk or memory is "
            "full, then run this again; packages that are done are kept.",
            cwd=module,
            env=environment,
            is_progress=is_package,
        )
