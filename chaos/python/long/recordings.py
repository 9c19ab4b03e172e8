"""The part that records the programs of chaos/recordings anew."""

import os
import pathlib
import shutil
import sys
import tempfile

from .programs import from_conda
from .turn import Turn


def path_with_broker(turn: Turn) -> str:
    """Installs RabbitMQ from conda-forge if the PATH lacks it."""
    return f"{os.environ['PATH']}:{os.path.dirname(from_conda(turn, 'rabbitmq-server', 'rabbitmq-server'))}"


def recordings(turn: Turn) -> None:
    """records real programs under the newest instrumentation, and compares a node's answers with what they did"""
    recorded = turn.directory.resolve() / "new"
    shutil.rmtree(recorded, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix="spandrel-programs-") as name:
        place = pathlib.Path(name).resolve()
        python = place / "venv/bin/python"
        shutil.copytree("chaos/recordings/programs", place, dirs_exist_ok=True)
        turn.run(sys.executable, "-m", "venv", place / "venv")
        install = (python, "-m", "pip", "install", "--no-compile", "--only-binary", ":all:")
        # The instrumentation may lag behind the SDK. Unless its choice is fixed first, pip then searches for minutes.
        turn.run(*install, "opentelemetry-distro")
        chosen: list[str] = []
        turn.run(python, "-m", "pip", "freeze", on_line=chosen.append)
        turn.run(*install, *(line for line in chosen if line.startswith("opentelemetry")), "-r", place / "requirements.txt")
        turn.run("npm", "--prefix", place, "install", "--ignore-scripts", "--no-audit", "--no-fund")

        def check_types() -> None:
            turn.run(python, "-m", "mypy", "--strict", "--cache-dir=/dev/null", *place.glob("*.py"))
            turn.run("npm", "--prefix", place, "run", "check")

        def replay() -> None:
            turn.run(python, place / "drivers.py", recorded, PATH=path_with_broker(turn))
            turn.run("cargo", "test", "--locked", "--workspace", "--test=all", "recordings::", SPANDREL_RECORDINGS=str(recorded))

        def incidents() -> None:
            turn.run(python, place / "incidents.py", recorded / "incidents")

        checks = {"types": check_types, "replay": replay, "incidents": incidents}
        turn.check_each(list(checks), lambda check: checks[check]())
