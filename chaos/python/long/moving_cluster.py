"""The cluster of the part `moves`, and the changes that an operator makes to it."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import time
from collections.abc import Callable

from nodes import FAKETIME, LISTENERS, Client, Json, Node

from .programs import require
from .turn import Failed

HOUR_SECONDS = 3_600
CHANGE_SECONDS = 120
POLL_SECONDS = 0.2
# Shards move in batches, so a cluster counts as settled only if its shard map has not changed for so long.
QUIET_SECONDS = 2
# Below the ports of outgoing connections, one of which could otherwise take the port of a node that restarts.
FIRST_PORT = 27_000 + os.getpid() % 40 * 6 * len(LISTENERS)
# No trace is sampled, so the sender knows each verdict.
POLICY = """decision: { idle: 1s, max_age: 2s }
policies:
  - { name: errors, type: status_code, status_codes: [ERROR] }
"""
# The usual lines, and one whenever a node becomes the Raft leader.
LOG = "info,ractor=warn,tantivy=warn,openraft=error,openraft::engine::handler::server_state_handler=info"


def wait_for(claim: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + CHANGE_SECONDS
    while not holds():
        require(time.monotonic() < deadline, f"{claim} within {CHANGE_SECONDS} s")
        time.sleep(POLL_SECONDS)


class Cluster:
    """Its nodes run until `stack` is closed."""

    def __init__(self, stack: contextlib.ExitStack, program: str, directory: pathlib.Path) -> None:
        self.stack = stack
        self.program = program
        self.directory = directory
        self.env = {"SPANDREL_LOG": LOG}
        self.clock_offset_seconds = 0
        # In the order of their numbers, including the nodes that have stopped.
        self.nodes: list[Node] = []
        # The nodes that clients use.
        self.serving: list[Node] = []

    def now(self) -> float:
        """The time on the clocks of the nodes."""
        return time.time() + self.clock_offset_seconds

    def end_hour_in(self, seconds: int) -> int:
        """Shifts the clocks of the nodes that will start, and returns the time at which their hour ends."""
        require(os.path.exists(FAKETIME), "the package faketime is installed")
        end = int(time.time()) + seconds
        self.clock_offset_seconds = -end % HOUR_SECONDS
        self.env |= {"LD_PRELOAD": FAKETIME, "FAKETIME": f"+{self.clock_offset_seconds}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        return end + self.clock_offset_seconds

    def sleep_until(self, moment: float) -> None:
        time.sleep(max(0, moment - self.now()))

    def found(self, nodes: int, replicas: int, *flags: str) -> None:
        policy = self.directory / "policy.yaml"
        policy.write_text(POLICY)
        self.add(f"--replication={replicas}", f"--policy={policy}", *flags)
        for _ in range(nodes - 1):
            self.add()
        self.settle()

    def add(self, *flags: str) -> Node:
        port = FIRST_PORT + len(self.nodes) * len(LISTENERS)
        node = Node(self.program, *flags, join=self.serving[0] if self.serving else None, port=port, env=self.env)
        self.stack.enter_context(node)
        self.nodes.append(node)
        self.stack.callback(shutil.copy, node.log, self.directory / f"node-{len(self.nodes)}.log")
        self.serving = [*self.serving, node]
        return node

    def stop(self, node: Node, how: signal.Signals = signal.SIGTERM) -> None:
        self.serving = [other for other in self.serving if other is not node]
        node.stop(how)

    def run(self, node: Node, *words: object, check: bool = True) -> str:
        """As `Node.run`, but with a deadline."""
        shown = " ".join(map(str, words))
        env = {**os.environ, "HOME": node.user_home()}
        try:
            done = subprocess.run(node.command(*words), capture_output=True, text=True, env=env, timeout=CHANGE_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise Failed(f"`{shown}` does not end within {CHANGE_SECONDS} s") from error
        require(done.returncode == 0 or not check, f"`{shown}` succeeds: {done.stderr[-500:]}")
        return done.stdout

    def view(self) -> Json:
        return Client(self.serving[0].http).json("/v1/cluster")

    def leader(self) -> Node:
        wait_for("the cluster has a leader", lambda: bool(self.view()["leader"]))
        return self.nodes[int(self.view()["leader"]) - 1]

    def follower(self) -> Node:
        """The oldest node that is not the Raft leader."""
        leader = self.leader()
        return next(node for node in self.serving if node is not leader)

    def settle(self) -> None:
        """Waits until every node leads shards, no replica is missing, and nothing moves."""
        first_seen: dict[int, float] = {}

        def is_settled() -> bool:
            view = self.view()
            age_seconds = time.monotonic() - first_seen.setdefault(view["epoch"], time.monotonic())
            ready = [node for node in view["nodes"] if node["primaryShards"] and not node["fillingShards"]]
            is_whole = len(ready) == len(self.serving) and not view["lacking"]
            return is_whole and age_seconds >= QUIET_SECONDS

        wait_for("the cluster settles", is_settled)

    def flush(self) -> None:
        for node in self.serving:
            node.flush()

    def count_in_logs(self, text: str) -> int:
        return sum(node.log.read_text(errors="replace").count(text) for node in self.nodes)

    def join(self) -> None:
        self.add()
        self.settle()

    def leave(self) -> None:
        node = self.follower()
        self.run(node, "node", "leave")
        self.stop(node)
        self.run(self.serving[0], "node", "remove", self.nodes.index(node) + 1)
        self.settle()

    def restart_each(self) -> None:
        """The steps of "With the same protocol" in docs/operating/upgrade.md."""
        for node in self.nodes:
            self.stop(node)
            node.start()
            self.serving = [*self.serving, node]
            wait_for("all shards have their replicas", lambda: "replicas    all" in self.status())
            if "OLDER DATA" in self.status():
                self.run(node, "node", "repair")
        self.settle()

    def status(self) -> str:
        return self.run(self.serving[-1], "node", "status", check=False)

    def set_replicas(self, replicas: int, *flags: str) -> None:
        self.run(self.serving[0], "replication", "set", replicas, *flags)
        self.run(self.serving[0], "node", "repair")
        self.settle()
