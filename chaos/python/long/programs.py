"""Finds, starts and waits for the programs of the parts that run Spandrel beside real neighbours."""

import contextlib
import os
import pathlib
import shlex
import shutil
import socket
import tempfile
import time
from collections.abc import Callable, Iterator

from nodes import Json

from .parts import TARGET, build_programs
from .turn import Failed, OutOfTime, Turn, running

CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache", "spandrel")
WAIT_SECONDS = 180
POLL_SECONDS = 0.2


def spandrel(turn: Turn) -> str:
    """The program that SPANDREL_BIN names, or else a new build."""
    if not (named := os.environ.get("SPANDREL_BIN")):
        build_programs(turn)
    return os.path.abspath(named or TARGET / "debug/spandrel")


def from_conda(turn: Turn, program: str, package: str) -> str:
    """The path of a program. Its package is installed from conda-forge if the PATH lacks it."""
    prefix = CACHE / package
    if not (found := shutil.which(program, path=f"{os.environ['PATH']}:{prefix}/bin")):
        turn.run("micromamba", "create", "-y", "-p", prefix, "-c", "conda-forge", package)
    return found or str(prefix / "bin" / program)


def from_debian(program: str) -> str:
    if not (found := shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin")):
        raise Failed(f"{program} is missing: run `apt-get install {program}`, or the like")
    return found


def from_manual(page: str, heading: str, language: str) -> str:
    """The first block of code in a language below a heading."""
    below = pathlib.Path("docs", page).read_text().partition(f"# {heading}\n")[2]
    block = below.partition(f"```{language}\n")[2].partition("```")[0]
    require(bool(block), f"{page} has a block of {language} below `{heading}`")
    return block


@contextlib.contextmanager
def scratch() -> Iterator[pathlib.Path]:
    with tempfile.TemporaryDirectory(prefix="spandrel-long-") as name:
        yield pathlib.Path(name)


def output(turn: Turn, *words: object) -> str:
    lines: list[str] = []
    turn.run(*words, on_line=lines.append)
    return "\n".join(lines)


def export(name: str) -> tuple[str, Json]:
    """The id of a new trace, and a request with its only span. The span has failed, so the default policy keeps it."""
    trace, now = os.urandom(16).hex(), time.time_ns()
    times = {"startTimeUnixNano": str(now - 1_000_000), "endTimeUnixNano": str(now)}
    span = {"traceId": trace, "spanId": os.urandom(8).hex(), "name": name, "status": {"code": 2}, **times}
    return trace, {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}


def require(holds: bool, claim: str) -> None:
    if not holds:
        raise Failed(f"it is not true that {claim}")


def wait_until(turn: Turn, claim: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not holds():
        if turn.seconds_left() <= 0:
            raise OutOfTime
        require(time.monotonic() < deadline, f"{claim} within {WAIT_SECONDS} s")
        time.sleep(POLL_SECONDS)


@contextlib.contextmanager
def background(turn: Turn, *words: object, **variables: str) -> Iterator[Callable[[], int | None]]:
    """Runs a command until the block is left, with a log of its own. Gives a function that tells its exit code."""
    command = [str(word) for word in words]
    with turn.log.with_suffix(f".{os.path.basename(command[0])}.log").open("ab", buffering=0) as log:
        log.write(f"$ {shlex.join(command)}\n".encode())
        with running(command, variables, log.fileno()) as process:
            yield process.poll


@contextlib.contextmanager
def server(turn: Turn, address: str, *words: object, **variables: str) -> Iterator[Callable[[], int | None]]:
    """As `background`, but the block begins once the command listens at HOST:PORT."""
    host, port = address.split(":")
    with background(turn, *words, **variables) as exit_code:

        def listens() -> bool:
            require(exit_code() is None, f"{words[0]} runs (its log is in {turn.directory})")
            with socket.socket() as probe:
                return probe.connect_ex((host, int(port))) == 0

        wait_until(turn, f"{words[0]} listens", listens)
        yield exit_code
