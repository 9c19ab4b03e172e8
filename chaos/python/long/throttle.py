"""Gives a node a tenth of a core."""

import contextlib
import pathlib
import signal
import threading
import time
from collections.abc import Iterator

from nodes import Node

QUOTA_MICROS = 10_000
PERIOD_MICROS = 100_000
CGROUPS = pathlib.Path("/sys/fs/cgroup")


@contextlib.contextmanager
def cgroup(node: Node) -> Iterator[None]:
    if (CGROUPS / "cgroup.controllers").exists():
        parent, limits = CGROUPS, {"cpu.max": f"{QUOTA_MICROS} {PERIOD_MICROS}"}
    else:
        parent, limits = CGROUPS / "cpu", {"cpu.cfs_period_us": str(PERIOD_MICROS), "cpu.cfs_quota_us": str(QUOTA_MICROS)}
    group = parent / f"spandrel-long-{node.process.pid}"
    group.mkdir()
    try:
        for name, value in {**limits, "cgroup.procs": str(node.process.pid)}.items():
            # Creates no file, so that a directory that is no cgroup fails.
            with (group / name).open("r+") as file:
                file.write(value)
        try:
            yield
        finally:
            # Only an empty group can be removed.
            node.kill()
    finally:
        group.rmdir()


@contextlib.contextmanager
def duty_cycle(node: Node) -> Iterator[None]:
    ending = threading.Event()

    def cycle() -> None:
        while not ending.wait(QUOTA_MICROS / 1e6):
            node.process.send_signal(signal.SIGSTOP)
            time.sleep((PERIOD_MICROS - QUOTA_MICROS) / 1e6)
            node.process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=cycle)
    thread.start()
    try:
        yield
    finally:
        ending.set()
        thread.join()


def throttle(stack: contextlib.ExitStack, node: Node) -> str:
    """Throttles the node until `stack` is closed, and returns the method."""
    try:
        stack.enter_context(cgroup(node))
        return "a cgroup"
    except OSError:
        stack.enter_context(duty_cycle(node))
        return "SIGSTOP and SIGCONT"
