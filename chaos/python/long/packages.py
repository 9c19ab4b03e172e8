"""The part that tries the ways to install which docs/start/install.md describes, apart from the image."""

import pathlib
import shutil
import sys
import tempfile

from .parts import TARGET
from .turn import Failed, Turn

CARGO_DEB = "cargo-deb@3.8.0"


def require_manual(prefix: pathlib.Path) -> None:
    docs = pathlib.Path("docs")
    for file in docs.rglob("[!.]*"):
        shipped = prefix / "share/doc/spandrel" / file.relative_to(docs)
        if file.is_file() and not (shipped.is_file() and shipped.read_bytes() == file.read_bytes()):
            raise Failed(f"the package lacks {file}")


def by_cargo(turn: Turn, place: pathlib.Path) -> pathlib.Path:
    turn.run("cargo", "install", "--locked", "--path", "node", "--root", place)
    return place


def by_deb(turn: Turn, place: pathlib.Path) -> pathlib.Path:
    """Only unpacks the package, because its scripts would add a user and a service to this machine."""
    tools = TARGET / "tools"
    if not (cargo_deb := shutil.which("cargo-deb")):
        turn.run("cargo", "install", "--locked", "--debug", "--root", tools, "--target-dir", tools / "build", CARGO_DEB)
    turn.run(cargo_deb or tools / "bin/cargo-deb", "-p", "spandrel", "--locked", "--fast", "--output", place / "spandrel.deb")
    turn.run("dpkg-deb", "--extract", place / "spandrel.deb", place)
    require_manual(place / "usr")
    return place / "usr"


def by_wheel(turn: Turn, place: pathlib.Path) -> pathlib.Path:
    turn.run(sys.executable, "-m", "venv", place)
    turn.run(place / "bin/pip", "wheel", ".", "--no-deps", "--wheel-dir", place)
    turn.run(place / "bin/pip", "install", *place.glob("*.whl"))
    require_manual(place)
    return place


# Each installs into an empty directory, and returns the one that has `bin`.
INSTALLERS = {"cargo": by_cargo, "deb": by_deb, "wheel": by_wheel}


def packages(turn: Turn) -> None:
    """installs by cargo, as a Debian package and as a wheel outside the checkout, and sends each a span"""

    def install(name: str) -> None:
        with tempfile.TemporaryDirectory(prefix="spandrel-package-") as place:
            prefix = INSTALLERS[name](turn, pathlib.Path(place))
            turn.run(sys.executable, "-B", "chaos/python/first_span.py", prefix / "bin/spandrel")

    turn.check_each(list(INSTALLERS), install)
