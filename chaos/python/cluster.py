"""Drives a cluster of its own on this machine, and says what that took (docs/internals/benchmarks.md).

usage: cluster.py cost|form|idle|kill|join|memory|replace [--binary PATH] [--nodes N] [--replication R] [--spans N] [--rate N]
       [--connections N] [--late-spans SHARE] [--victim leader|other] [--signal KILL|STOP|TERM] [NODE FLAGS...]
       cost   closed loop at node 1, with --rate an open one: spans a second, processor time a span of all nodes together
       form   nothing is sent: seconds from the start of node 1 until every shard has its copies where they should be
       idle   nothing is sent for half a minute: how much of a processor each node takes
       kill   open loop at one node, a signal to another: how long exports took at most, how many were refused
       join   open loop at one node, one more joins: the same, seconds until every shard is where it should be, and how
              long shards acknowledged nothing
       memory closed loop at node 1 with the least memory that a node takes and a policy that decides nothing in time; the
              last node stands still for a while: the most memory that each node took, and what no credit covered
       replace with everything in blocks, a node is killed and removed, and another one joins: processor time until all data
              has its copies again, beside what taking the spans took

Flags that are not its own go to the nodes (`--keep-all`). Needs Python 3 alone, on Linux; the data lies in a temporary
directory.

These did not lower the processor time: 8 shards instead of 64, one thread for each node instead of two, a read buffer of
64 KiB for links.
"""

import argparse
import contextlib
import json
import pathlib
import signal
import subprocess
import tempfile
import time

from load import OPEN_POLICY
from nodes import Node

READY_DEADLINE_SECONDS = 60
POLL_SECONDS = 0.05
# Spans a second, by default.
OPEN_LOOP_RATE = 10_000
LEAST_MEMORY = "368MiB"
# Seconds until a node is paused, and the seconds of the pause.
STILL_AFTER_SECONDS, STILL_SECONDS = 30, 20
IDLE_SECONDS = 30
COPIED_DEADLINE_SECONDS = 400
RUNNING = contextlib.ExitStack()


def add(nodes, binary, directory, number, flags):
    """Starts a node, which joins the others; numbered from 1."""
    node = Node(binary, *flags, join=nodes[0] if nodes else None, data=f"{directory}/{number}")
    node.number = number
    nodes.append(RUNNING.enter_context(node))


def cluster(node):
    return json.loads(node.ask("/v1/cluster")[1])


def pauses(node):
    """The histogram of the pauses of shards, by reason and upper bound."""
    return node.series("spandrel_shard_pause_seconds_bucket", "why", "le")


def settled(node, nodes):
    """Whether every shard has its replicas, none is joining, and no node leads more than 110 % of its share."""
    view = cluster(node)
    up = [one for one in view["nodes"] if one["state"] == "up"]
    led = [one["primaryShards"] for one in up]
    most = -(-sum(led) * 110 // (100 * max(len(up), 1)))
    return (
        len(up) == nodes and not view["lacking"] and all(one["fillingShards"] == 0 for one in up) and max(led) <= most
    )


def wait_settled(node, nodes):
    started = time.monotonic()
    while not settled(node, nodes):
        if time.monotonic() > started + 120:
            raise SystemExit(f"not settled: {json.dumps(cluster(node))}")
        time.sleep(POLL_SECONDS)
    return time.monotonic() - started


def start(arguments, flags, directory):
    nodes = []
    seeds = ["--replication", str(arguments.replication)]
    for number in range(1, arguments.nodes + 1):
        add(nodes, arguments.binary, directory, number, flags + (seeds if number == 1 else []))
    if arguments.nodes > 1:
        wait_settled(nodes[0], arguments.nodes)
    return nodes


def stop(nodes):
    for node in nodes:
        node.kill()


def demo(arguments, node, *flags):
    return node.command("demo", "--grouping", "trace", "--json", "--connections", arguments.connections, *flags)


def cost(arguments, flags, directory):
    nodes = start(arguments, flags, directory)
    before = sum(node.cpu_seconds() for node in nodes)
    load = demo(arguments, nodes[0], "--rate", str(arguments.rate or 0), "--spans", str(arguments.spans))
    sent = json.loads(subprocess.check_output(load))
    most = max(node.anonymous_bytes() for node in nodes)
    # Everything is decided 12 s after its last span, on every copy.
    time.sleep(15)
    flush(nodes)
    time.sleep(1)
    used = sum(node.cpu_seconds() for node in nodes) - before
    stages, pages = stages_of(nodes), {}
    for node in nodes:
        for (outcome,), count in node.series("spandrel_pages_received_total", "outcome").items():
            pages[outcome] = pages.get(outcome, 0) + count
    between = sum(node.metric("spandrel_link_sent_bytes_total") for node in nodes)
    stop(nodes)
    spans = sent["acknowledgedSpans"]
    print(
        f"{arguments.nodes} nodes, {arguments.replication} copies: {sent['spansPerSecond']:.0f} spans/s, "
        f"{used * 1e6 / spans:.2f} us a span, p50 {sent['latencyMs']['p50']:.1f} p99 {sent['latencyMs']['p99']:.1f} ms, "
        f"given up {sent['abandonedSpans']}, anonymous memory of the largest node {most >> 20} MiB"
    )
    rest = used - sum(stages.values())
    print("  us a span: " + ", ".join(f"{stage} {seconds * 1e6 / spans:.2f}" for stage, seconds in stages.items())
          + f", the rest {rest * 1e6 / spans:.2f}")
    print(f"  bytes a span between the nodes: {between / spans:.0f}")
    if pages:
        print("  pages that followers got: " + ", ".join(f"{outcome} {count:.0f}" for outcome, count in pages.items()))


def form(arguments, flags, directory):
    began = time.monotonic()
    stop(start(arguments, flags, directory))
    print(f"{arguments.nodes} nodes, {arguments.replication} copies: settled after {time.monotonic() - began:.1f} s")


def idle(arguments, flags, directory):
    nodes = start(arguments, flags, directory)
    before = [node.cpu_seconds() for node in nodes]
    time.sleep(IDLE_SECONDS)
    shares = [(node.cpu_seconds() - used) / IDLE_SECONDS for node, used in zip(nodes, before)]
    stop(nodes)
    print(f"{arguments.nodes} nodes: " + ", ".join(f"{share:.1%}" for share in shares) + " of a processor")


def open_loop(arguments, node, seconds):
    flags = ["--rate", str(arguments.rate or OPEN_LOOP_RATE), "--duration", f"{seconds}s"]
    flags += ["--late-spans", arguments.late_spans] if float(arguments.late_spans) else []
    return subprocess.Popen(demo(arguments, node, *flags), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)


def report(what, load):
    sent = json.loads(load.communicate()[0])
    latency = sent["latencyMs"]
    print(
        f"{what}: {sent['acknowledgedSpans']} of {sent['sentSpans']} spans acknowledged, given up {sent['abandonedSpans']}, "
        f"refused attempts {sent['refusedAttempts']} ({sent['lastRefusal'][:120]}), "
        f"export p50 {latency['p50']:.1f} p99 {latency['p99']:.1f} max {latency['max']:.0f} ms"
    )


def kill(arguments, flags, directory):
    nodes = start(arguments, flags, directory)
    leader = int(cluster(nodes[0])["leader"])
    others = [node for node in nodes if node.number != leader]
    victim = nodes[leader - 1] if arguments.victim == "leader" else others[-1]
    asked = next(node for node in nodes if node is not victim)
    load = open_loop(arguments, asked, 20)
    time.sleep(8)
    victim.process.send_signal(getattr(signal, f"SIG{arguments.signal}"))
    report(f"SIG{arguments.signal} of the {'leader' if victim.number == leader else 'other'} of {len(nodes)}", load)
    stop(nodes)


def say_pauses(nodes, before):
    """Prints the histogram buckets of the 99th percentile and of the longest pause, by reason."""
    counts = {}
    for node in nodes:
        for bucket, count in pauses(node).items():
            counts[bucket] = counts.get(bucket, 0) + count - before.get((node.number, bucket), 0)
    for why in sorted({why for why, _ in counts}):
        buckets = sorted((float(most), count) for (of, most), count in counts.items() if of == why)
        total = buckets[-1][1]
        within = lambda share: next(most for most, count in buckets if count >= share * total)
        if total:
            print(f"  {total:.0f} pauses, {why}: p99 at most {within(0.99)} s, all at most {within(1)} s")


def join(arguments, flags, directory):
    nodes = start(arguments, flags, directory)
    before = {(node.number, bucket): count for node in nodes for bucket, count in pauses(node).items()}
    load = open_loop(arguments, nodes[0], 30)
    time.sleep(5)
    add(nodes, arguments.binary, directory, arguments.nodes + 1, flags)
    took = wait_settled(nodes[0], arguments.nodes + 1)
    report(f"a node joins {arguments.nodes}, settled after {took:.1f} s", load)
    print(f"  processor seconds of all nodes: {sum(node.cpu_seconds() for node in nodes):.1f}")
    say_pauses(nodes, before)
    stop(nodes)


def memory(arguments, flags, directory):
    policy = pathlib.Path(directory) / "policy.yaml"
    policy.write_text(OPEN_POLICY)
    nodes = start(arguments, ["--memory", LEAST_MEMORY, "--policy", str(policy), *flags], directory)
    command = demo(arguments, nodes[0], "--rate", "0", "--spans", str(arguments.spans))
    load = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    began, most = time.monotonic(), {node.number: 0 for node in nodes}
    still = [(STILL_AFTER_SECONDS, signal.SIGSTOP), (STILL_AFTER_SECONDS + STILL_SECONDS, signal.SIGCONT)]
    while load.poll() is None or still:
        if still and time.monotonic() >= began + still[0][0]:
            nodes[-1].process.send_signal(still.pop(0)[1])
        for node in nodes:
            most[node.number] = max(most[node.number], node.anonymous_bytes())
        time.sleep(POLL_SECONDS)
    report(f"{len(nodes)} nodes of {LEAST_MEMORY}, {arguments.replication} copies", load)
    for node in nodes:
        uncovered = int(node.metric("spandrel_credit_uncovered_bytes_total"))
        print(f"  node {node.number}: at most {most[node.number] >> 20} MiB, uncovered {uncovered} bytes")
    stop(nodes)


def flush(nodes):
    for node in nodes:
        node.flush()


def stages_of(nodes):
    stages = {}
    for node in nodes:
        for (stage,), nanoseconds in node.series("spandrel_stage_cpu_nanoseconds_total", "stage").items():
            stages[stage] = stages.get(stage, 0) + nanoseconds / 1e9
    return stages


def replace(arguments, flags, directory):
    nodes = start(arguments, flags, directory)
    before = sum(node.cpu_seconds() for node in nodes)
    load = demo(arguments, nodes[0], "--rate", str(arguments.rate or 0), "--spans", str(arguments.spans))
    spans = json.loads(subprocess.check_output(load))["acknowledgedSpans"]
    # Everything is decided 12 s after its last span, on every copy.
    time.sleep(15)
    flush(nodes)
    time.sleep(2)
    taking = sum(node.cpu_seconds() for node in nodes) - before

    gone = nodes.pop()
    gone.kill()
    before = sum(node.cpu_seconds() for node in nodes)
    stages_before = stages_of(nodes)
    remove = nodes[0].command("node", "remove", gone.number)
    end = time.monotonic() + READY_DEADLINE_SECONDS
    while subprocess.run(remove, capture_output=True).returncode != 0:
        if time.monotonic() > end:
            raise SystemExit(subprocess.run(remove, capture_output=True, text=True).stderr)
        time.sleep(1)
    began = time.monotonic()
    add(nodes, arguments.binary, directory, arguments.nodes + 1, flags)
    wait_settled(nodes[0], arguments.nodes)
    while lacking := cluster(nodes[0])["lackingCopies"]:
        if time.monotonic() > began + COPIED_DEADLINE_SECONDS:
            raise SystemExit(f"{lacking} records of older data lack copies still")
        time.sleep(POLL_SECONDS)
    took = time.monotonic() - began
    copying = sum(node.cpu_seconds() for node in nodes) - before
    stages = {stage: seconds - stages_before.get(stage, 0) for stage, seconds in stages_of(nodes).items()}
    copied = sum(sum(node.series("spandrel_spans_copied_total").values()) for node in nodes)
    stop(nodes)
    print(
        f"{arguments.nodes} nodes, {arguments.replication} copies, {spans} spans: taking them took {taking:.1f} s of processor "
        f"time, replacing a node {copying:.1f} s in {took:.0f} s"
    )
    print("  of that: " + ", ".join(f"{stage} {seconds:.2f} s" for stage, seconds in stages.items()))
    if copied:
        print(f"  {copied:.0f} spans were copied, in {stages['copy'] / copied * 1e6:.1f} us each")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["cost", "form", "idle", "kill", "join", "memory", "replace"])
    parser.add_argument("--binary", default="target/release/spandrel")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--replication", type=int, default=2)
    parser.add_argument("--spans", type=int, default=1_200_000)
    parser.add_argument("--rate", type=int)
    parser.add_argument("--connections", type=int, default=4)
    parser.add_argument("--late-spans", default="0")
    parser.add_argument("--victim", choices=["leader", "other"], default="other")
    parser.add_argument("--signal", choices=["KILL", "STOP", "TERM"], default="KILL")
    arguments, flags = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as directory, RUNNING:
        what = {"cost": cost, "form": form, "idle": idle, "kill": kill, "join": join, "memory": memory, "replace": replace}[arguments.what]
        what(arguments, flags, directory)


if __name__ == "__main__":
    main()
