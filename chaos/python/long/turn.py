"""One run of a part: its deadline, its commands, its results, and the progress from which its next run goes on."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

# How long an interrupted command may take to stop its nodes and to unmount their disks.
GRACE_SECONDS = 15


class OutOfTime(Exception):
    """The deadline has come. The check that it interrupts has neither passed nor failed."""


class Failed(Exception):
    """A command has failed, or its result is wrong."""


class Turn:
    def __init__(self, directory: pathlib.Path, seconds: float) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory, self.deadline = directory, time.monotonic() + seconds
        self.log = directory / time.strftime("%Y%m%d-%H%M%S.log")
        self.saved = directory / "progress.json"
        self.progress: dict[str, Any] = json.loads(self.saved.read_text()) if self.saved.exists() else {}
        self.passed: list[str] = []
        self.failed: list[str] = []
        self.is_finished = False

    def take(self, part: Callable[[Turn], None]) -> None:
        print(f"== {self.directory.name} (log: {self.log})", flush=True)
        try:
            with failures_of_nodes():
                part(self)
            self.is_finished = True
        except OutOfTime:
            pass
        except Failed as failure:
            self.record("the part itself", str(failure))

    def seconds_left(self) -> float:
        return self.deadline - time.monotonic()

    def save(self, **progress: object) -> None:
        self.progress.update(progress)
        new = self.saved.with_suffix(".new")
        new.write_text(json.dumps(self.progress))
        new.replace(self.saved)

    def record(self, name: str, failure: str | None = None) -> None:
        (self.failed if failure else self.passed).append(name)
        print(f"FAILED {name}: {failure}" if failure else f"ok     {name}", flush=True)

    def check_each(self, names: Sequence[str], check: Callable[[str], None]) -> None:
        """Checks those that the current round still lacks. Once it has had all, the next run begins a new round."""
        for name in names:
            done = self.progress.get("done", [])
            if name in done:
                continue
            try:
                with failures_of_nodes():
                    check(name)
                self.record(name)
            except Failed as failure:
                self.record(name, str(failure))
            self.save(done=[*done, name])
        self.save(done=[])

    def run(self, *words: object, on_line: Callable[[str], None] = lambda _: None, **variables: str) -> None:
        """Runs a command with these further variables. Its output goes to the log, and line by line to `on_line`."""
        if self.seconds_left() <= 0:
            raise OutOfTime
        command = [str(word) for word in words]
        shown = shlex.join([*(f"{name}={value}" for name, value in variables.items()), *command])
        with self.log.open("ab", buffering=0) as log, self.log.open("rb") as output:
            log.write(f"$ {shown}\n".encode())
            output.seek(0, os.SEEK_END)
            rest = b""
            with running(command, variables, log.fileno()) as process:
                while process.returncode is None:
                    if self.seconds_left() <= 0:
                        raise OutOfTime
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.wait(0.2)
                    *lines, rest = (rest + output.read()).split(b"\n")
                    for line in lines:
                        on_line(line.decode(errors="replace"))
        if process.returncode != 0:
            raise Failed(f"`{shown}` ended with {process.returncode}")

    def summary(self) -> str:
        word = "FAILED" if self.failed else "ok" if self.passed else "NO TIME"
        line = f"{self.directory.name:<12}{word:<9}{len(self.passed)} passed"
        if self.failed:
            line += f", {len(self.failed)} failed: {', '.join(self.failed)} (see {self.log})"
        return line + ("; the round is complete" if self.is_finished else "; run it again to go on")


@contextlib.contextmanager
def failures_of_nodes() -> Iterator[None]:
    """nodes.py exits with a text when something fails, and with a number after a signal. Only a signal ends the run."""
    try:
        yield
    except SystemExit as ending:
        if isinstance(ending.code, str):
            raise Failed(ending.code) from ending
        raise


@contextlib.contextmanager
def running(command: list[str], variables: dict[str, str], log: int) -> Iterator[subprocess.Popen[bytes]]:
    """Starts a command, and ends it with all its children when the block is left."""
    try:
        env = {**os.environ, **variables}
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env, start_new_session=True)
    except OSError as error:
        raise Failed(f"cannot run {command[0]}: {error.strerror}") from error
    try:
        yield process
    finally:
        for how in (signal.SIGINT, signal.SIGKILL):
            with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                os.killpg(process.pid, how)
                process.wait(GRACE_SECONDS)
