"""The part that changes a cluster of real processes while a tenth of its spans arrive late.

To run one check and see its figures: SPANDREL_BIN=... PYTHONPATH=chaos/python python3 -B -m long.moves CHECK
"""

import argparse
import contextlib
import functools
import itertools
import math
import os
import pathlib
import signal
import statistics
import sys
import time
from collections.abc import Callable

from .answers import Answers, Question
from .late_traffic import SETTLE_SECONDS, Traffic
from .moving_cluster import Cluster
from .parts import TARGET
from .programs import require, scratch
from .throttle import throttle
from .turn import Failed, Turn

MODEST_SPANS_PER_SECOND = 300
# A tenth of a core must be enough for this traffic.
THROTTLED_SPANS_PER_SECOND = 100
BUSY_SPANS_PER_SECOND = 10_000
# Traffic flows for so long before and after a change.
MARGIN_SECONDS = 8
# The time for founding a cluster, before the traffic of the hour that ends.
FOUNDING_SECONDS_PER_NODE = 3
# Shortens the checks of answers. Those of waits have the default number.
FEW_SHARDS = "--shards=16"
OUTAGE_SECONDS = 12
MOST_WAIT_SECONDS = 2
MOST_COST_RATIO = 1.5
COST_SPANS_PER_SECOND = 15_000
COST_HOUR_ENDS_IN_SECONDS = 40
COST_ROUNDS = 3
# A hundred ticks of the clock that counts processor time.
COST_ROUND_SECONDS = 1
LOST = "spans of a kept trace are lost"
ELECTED = "becomes leader"
# A check prints its figures, and returns what is wrong.
Check = Callable[[Cluster], list[str]]


def exact(cluster: Cluster, nodes: int, replicas: int, change: Callable[[Answers], None]) -> list[str]:
    """An hour ends just before the change, so late spans cross the change, the end of the hour, both or neither."""
    hour_end = cluster.end_hour_in(nodes * FOUNDING_SECONDS_PER_NODE + MARGIN_SECONDS)
    cluster.found(nodes, replicas, FEW_SHARDS)
    traffic = Traffic(cluster, MODEST_SPANS_PER_SECOND, math.ceil(cluster.now()))
    require(traffic.origin + 2 < hour_end, "the cluster is founded before its hour ends")
    answers = Answers(traffic)
    with answers.steady():
        with traffic.steady():
            cluster.sleep_until(hour_end - 1)
            cluster.flush()
            cluster.sleep_until(max(hour_end + 2, traffic.origin + MARGIN_SECONDS))
            began = cluster.now() - traffic.origin
            change(answers)
            print(f"the change lasts from {began:.1f} to {cluster.now() - traffic.origin:.1f} s of the traffic")
            time.sleep(MARGIN_SECONDS)
        time.sleep(SETTLE_SECONDS)
    cluster.flush()
    seconds = range(len(traffic.settled(time.monotonic())))
    for node in cluster.serving:
        answers.ask_for_sums(node, seconds)
    for second in seconds:
        answers.ask_for_traces(second)
    print(f"the hour ends at {hour_end - traffic.origin} s; the slowest export waits {max(traffic.waits_seconds()):.2f} s")
    return answers.report()


def changing(nodes: int, replicas: int, change: Callable[[Cluster], None]) -> Check:
    return lambda cluster: exact(cluster, nodes, replicas, lambda _: change(cluster))


def kill(cluster: Cluster, nodes: int, replicas: int) -> list[str]:
    def kill_leader(answers: Answers) -> None:
        leader = cluster.leader()
        answers.outage = (time.monotonic(), time.monotonic() + OUTAGE_SECONDS)
        cluster.stop(leader, signal.SIGKILL)
        time.sleep(OUTAGE_SECONDS)

    return exact(cluster, nodes, replicas, kill_leader)


def spend(cluster: Cluster, work: Callable[[], None]) -> tuple[float, float]:
    """Repeats `work` for a round. Returns the processor seconds of all nodes and the elapsed seconds, for one call."""
    used = sum(node.cpu_seconds() for node in cluster.serving)
    began = time.monotonic()
    calls = 0
    while time.monotonic() < began + COST_ROUND_SECONDS:
        work()
        calls += 1
    return (sum(node.cpu_seconds() for node in cluster.serving) - used) / calls, (time.monotonic() - began) / calls


def idle_cores(cluster: Cluster) -> float:
    """Call it before any question, because nodes may work on after a query has run out of time."""
    rounds = [spend(cluster, lambda: time.sleep(COST_ROUND_SECONDS)) for _ in range(COST_ROUNDS)]
    return min(used / elapsed for used, elapsed in rounds)


def processor_millis(answers: Answers, question: Question, seconds: range, idle: float) -> float:
    """What all nodes spend on one answer beyond their idle work. `Client` forbids cached sums."""
    cluster = answers.traffic.cluster
    turns = itertools.cycle(cluster.serving)
    rounds = [spend(cluster, lambda: answers.ask(question, next(turns), seconds)) for _ in range(COST_ROUNDS)]
    millis = statistics.median(used - idle * elapsed for used, elapsed in rounds) * 1e3
    require(millis > 0, "the nodes are idle before they are asked")
    return millis


def cost(cluster: Cluster) -> list[str]:
    """Two ranges have equal traces, whose late spans arrive in the next hour: for one before a join, for the other after it."""
    hour_end = cluster.end_hour_in(COST_HOUR_ENDS_IN_SECONDS)
    cluster.found(3, 2, FEW_SHARDS)
    first, second = range(0, 4), range(6, 10)
    traffic = Traffic(cluster, COST_SPANS_PER_SECOND, int(cluster.now()) - second.stop)
    answers = Answers(traffic)

    def store(seconds: range, *, is_late: bool) -> None:
        traffic.send(seconds, is_late=is_late)
        time.sleep(SETTLE_SECONDS if is_late else SETTLE_SECONDS / 2)
        cluster.flush()

    def measure(seconds: range, idle: float) -> dict[str, float]:
        return {ask.__name__: processor_millis(answers, ask, seconds, idle) for ask in (answers.rate, answers.count)}

    store(first, is_late=False)
    store(second, is_late=False)
    require(cluster.now() < hour_end, "the traces are stored before their hour ends")
    cluster.sleep_until(hour_end + 1)
    store(first, is_late=True)
    before = measure(first, idle_cores(cluster))
    cluster.join()
    store(second, is_late=True)
    # Copies in the background would count as the work of the queries.
    cluster.run(cluster.serving[0], "node", "repair")
    idle = idle_cores(cluster)
    faults = []
    for label, seconds in (("the same range", first), ("the range that crossed the join", second)):
        for name, millis in measure(seconds, idle).items():
            print(f"{name} over {label}: {millis:.1f} ms, {millis / before[name]:.2f} times the {before[name]:.1f} ms before")
            if millis > MOST_COST_RATIO * before[name]:
                faults.append(f"a {name} over {label} costs more than {MOST_COST_RATIO} times as much")
    return faults + answers.report()


def three_joins(cluster: Cluster) -> list[str]:
    cluster.found(3, 3)
    traffic = Traffic(cluster, BUSY_SPANS_PER_SECOND, math.ceil(cluster.now()))
    try:
        with traffic.steady():
            time.sleep(2 * MARGIN_SECONDS)
            print(f"before the joins, the slowest export waits {max(traffic.waits_seconds()):.2f} s")
            for _ in range(3):
                began = time.monotonic()
                cluster.join()
                print(f"a join takes {time.monotonic() - began:.1f} s")
            used, elapsed = spend(cluster, lambda: time.sleep(MARGIN_SECONDS))
            print(f"afterwards the nodes use {used / elapsed:.1f} cores")
    finally:
        waits = traffic.waits_seconds()
        print(f"{len(waits)} exports wait {statistics.median(waits):.3f} s in the median, and at most {max(waits):.2f} s")
    slow = sum(wait >= MOST_WAIT_SECONDS for wait in waits)
    return [f"{slow} exports wait {MOST_WAIT_SECONDS} s or longer"] if slow else []


def slow_nodes(cluster: Cluster) -> list[str]:
    # A node that starts under such a quota plans with one core.
    cluster.env["SPANDREL_CORES"] = "1"
    cluster.found(3, 3)
    leader = cluster.leader()
    elections = cluster.count_in_logs(ELECTED)
    require(elections > 0, f"the log of the first leader has `{ELECTED}`")
    print("throttled by", *{throttle(cluster.stack, node) for node in cluster.nodes})
    traffic = Traffic(cluster, THROTTLED_SPANS_PER_SECOND, math.ceil(cluster.now()))
    try:
        with traffic.steady():
            time.sleep(MARGIN_SECONDS)
            print(f"before the join, the slowest export waits {max(traffic.waits_seconds()):.2f} s")
            began = time.monotonic()
            throttle(cluster.stack, cluster.add())
            cluster.settle()
            print(f"the join takes {time.monotonic() - began:.1f} s")
            began = time.monotonic()
            cluster.leave()
            print(f"the leave takes {time.monotonic() - began:.1f} s")
    finally:
        elections = cluster.count_in_logs(ELECTED) - elections
        print(f"{elections} new leaders; the slowest export waits {max(traffic.waits_seconds()):.2f} s")
    return ["the cluster does not keep its leader"] if elections or cluster.leader() is not leader else []


# The number in a name is that of the replicas.
CHECKS: dict[str, Check] = {
    "join-2": changing(3, 2, Cluster.join),
    "join-3": changing(5, 3, Cluster.join),
    "leave-2": changing(4, 2, Cluster.leave),
    "leave-3": changing(4, 3, Cluster.leave),
    "restart-2": changing(3, 2, Cluster.restart_each),
    "restart-3": changing(4, 3, Cluster.restart_each),
    "replicas-up": changing(4, 2, lambda cluster: cluster.set_replicas(3)),
    "replicas-down": changing(4, 3, lambda cluster: cluster.set_replicas(2, "--i-accept-loss")),
    "kill-2": functools.partial(kill, nodes=4, replicas=2),
    "cost": cost,
    "three-joins": three_joins,
    "slow-nodes": slow_nodes,
}


def moves(turn: Turn) -> None:
    """joins, removes, restarts and kills real nodes while spans come late, and demands exact answers; needs faketime"""
    # The rates and the processor times are those of an optimised program.
    if not (program := os.environ.get("SPANDREL_BIN")):
        turn.run("cargo", "build", "--locked", "--release")
    variables = {"SPANDREL_BIN": program or str(TARGET / "release/spandrel"), "PYTHONPATH": "chaos/python"}

    def check(name: str) -> None:
        turn.run(sys.executable, "-B", "-m", "long.moves", name, "--logs", turn.directory / name, on_line=print, **variables)

    turn.check_each(list(CHECKS), check)


def main() -> int:
    parser = argparse.ArgumentParser("python3 -m long.moves", description=__doc__)
    parser.add_argument("check", choices=CHECKS)
    parser.add_argument("--logs", type=pathlib.Path, metavar="DIRECTORY", help="keeps the logs of the nodes there")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = (arguments.logs or stack.enter_context(scratch())).resolve()
        directory.mkdir(parents=True, exist_ok=True)
        cluster = Cluster(stack, os.environ.get("SPANDREL_BIN") or str(TARGET / "release/spandrel"), directory)
        try:
            faults = CHECKS[arguments.check](cluster)
        except Failed as failure:
            faults = [str(failure)]
        if lost := cluster.count_in_logs(LOST):
            faults.append(f"the logs say {lost} times that {LOST}")
    print(f"{arguments.check}: {'; '.join(faults) or 'holds'}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
