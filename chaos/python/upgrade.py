"""Upgrades three nodes of a released program, or records its directories for `actors/tests/migrate`.

`at-once` and `node-by-node` upgrade under load, and fail if an acknowledged span is lost or a rule is not applied.
`cut` upgrades replicas that have cut their traces into different fragments, replaces a node, and demands exact answers.
`record-node` and `record-cluster` write an archive of killed nodes.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import pathlib
import signal
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from nodes import DEADLINE_SECONDS, Client, Json, Node

TENANTS = ("shop", "bank")
POLICY = "decision: {idle: 2s}\npolicies:\n  - {name: errors, type: status_code, status_codes: [ERROR]}\n"
RULES = "- {key: user.note, do: drop}\n"
# More than the entries after which Raft takes a snapshot.
CHANGES = 520
MOST_SECONDS = 15
CUT_TRACES = [number for number in range(101, 301) if number % 5]
CUT_SPANS = 4


def request(tenant: str, numbers: Iterable[int], places: Iterable[int] = (1, 2)) -> Json:
    """Each trace has a root and a child. Every fifth has no error, and so is dropped."""
    def span(number: int, place: int) -> Json:
        texts = {"order": f"{tenant}-{number:06}", "user.note": "open sesame"}
        return {
            "traceId": f"{number:032x}", "spanId": f"{place:016x}", "parentSpanId": f"{1:016x}" if place > 1 else "",
            "name": f"step {place}", "kind": min(place, 2) + 1, "status": {"code": 2 if number % 5 else 0},
            "startTimeUnixNano": str(time.time_ns() - 10**6), "endTimeUnixNano": str(time.time_ns()),
            "attributes": [{"key": key, "value": {"stringValue": text}} for key, text in texts.items()],
        }

    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": tenant}}]}
    spans = [span(number, place) for number in numbers for place in places]
    return {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}


def client(address: str, tenant: str) -> Client:
    made = Client(address, timeout=10)
    made.headers["x-scope-orgid"] = tenant
    return made


def send(nodes: list[Node], tenant: str, numbers: Iterable[int], places: Iterable[int] = (1, 2)) -> None:
    """Repeats the request at one node after the other, as an exporter behind a load balancer does."""
    body, deadline = request(tenant, numbers, places), time.monotonic() + DEADLINE_SECONDS
    for node in itertools.cycle(nodes):
        with contextlib.suppress(OSError, http.client.HTTPException):
            if client(node.otlp_http, tenant).ask("/v1/traces", body)[0] == http.client.OK:
                return
        if time.monotonic() > deadline:
            raise SystemExit("no node takes the spans")
        time.sleep(0.05)


def until(claim: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, http.client.HTTPException):
            if holds():
                return
        time.sleep(0.1)
    raise SystemExit(f"not in time: {claim}")


@contextlib.contextmanager
def released(program: str, count: int, place: pathlib.Path) -> Iterator[list[Node]]:
    """Nodes with tenants and rules. They have the traces 1 to 10 in a store, if there are several, and 11 to 20 in blocks."""
    for name, text in {"policy": POLICY, "rules": RULES}.items():
        (place / name).write_text(text)
    with contextlib.ExitStack() as stack:
        flags = ("--disk-reserve=0B", "--shards=8")
        nodes = [stack.enter_context(Node(program, *flags, f"--policy={place}/policy", data=place / "1"))]
        for number in range(2, count + 1):
            nodes.append(stack.enter_context(Node(program, *flags, join=nodes[0], data=place / str(number))))
        until("all replicas are in sync", lambda: all(one["inSyncShards"] == 8 for one in nodes[0].json("/v1/cluster")["nodes"]))
        nodes[0].run("rules", "apply", place / "rules")
        for tenant in TENANTS:
            nodes[0].run("tenant", "create", tenant)
        nodes[0].run("tenant", "set", "bank", "queries=7")
        has_store = count > 1 and "0.1." not in nodes[0].json("/v1/status")["version"]
        if has_store:
            (place / "store").mkdir()
            nodes[0].run("cold", "on", f"file://{place}/store")
        for first in (1, 11):
            for tenant in TENANTS:
                send(nodes, tenant, range(first, first + 10))
            time.sleep(8)
            for node in nodes:
                node.flush()
            if has_store and first == 1:
                nodes[0].run("cold", "move", "--now")
        yield nodes


def record(nodes: list[Node], place: pathlib.Path, output: str) -> None:
    """The traces 21 to 30 are only in the journals."""
    for number in range(CHANGES if len(nodes) > 1 else 0):
        nodes[0].run("tenant", "set", "shop", f"queries={1 + number % 2}")
    for tenant in TENANTS:
        send(nodes, tenant, range(21, 31))
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.kill()
    notes = {"killedAt": time.time_ns(), "links": [node.link for node in nodes], "store": f"file://{place}/store"}
    (place / "notes.json").write_text(json.dumps(notes))
    with tarfile.open(output, "w:gz") as archive:
        archive.add(place, ".", filter=lambda entry: None if "/local." in entry.name else entry)


def upgrade(nodes: list[Node], program: str, is_at_once: bool) -> float:
    """Returns the seconds from the last stop's signal until all nodes are ready."""
    def replace(node: Node) -> None:
        node.program = program
        node.start()

    with ThreadPoolExecutor(len(nodes)) as threads:
        starts = []
        for stopped in [nodes] if is_at_once else [[node] for node in nodes]:
            began = time.monotonic()
            if any(threads.map(lambda node: node.stop(signal.SIGTERM), stopped)):
                raise SystemExit("a node did not stop cleanly")
            starts += [threads.submit(replace, node) for node in stopped]
            if nodes[-1] not in stopped:
                waiting = Client(stopped[0].http)
                until("the node says what to do", lambda: b"Stop all nodes" in waiting.ask("/ready")[1])  # noqa: B023
                time.sleep(5)
        for start in starts:
            start.result()
    return time.monotonic() - began


def under_load(nodes: list[Node], program: str, is_at_once: bool) -> None:
    is_over, ends = threading.Event(), dict.fromkeys(TENANTS, 21)

    def export(tenant: str) -> None:
        while not is_over.wait(0.05):
            send(nodes[ends[tenant] % len(nodes):] + nodes, tenant, range(ends[tenant], ends[tenant] + 10))
            ends[tenant] += 10

    with ThreadPoolExecutor(len(TENANTS)) as threads:
        exporters = [threads.submit(export, tenant) for tenant in TENANTS]
        try:
            time.sleep(5)
            seconds = upgrade(nodes, program, is_at_once)
            time.sleep(5)
        finally:
            is_over.set()
        for exporter in exporters:
            exporter.result()
    time.sleep(8)
    for tenant, end in ends.items():
        for number in range(1, end):
            text = client(nodes[number % len(nodes)].http, tenant).read(f"/v1/traces/{number:032x}").decode()
            is_right = text.count(f"{tenant}-{number:06}") == 2 and "sesame" not in text
            if not is_right or json.loads(text)["state"] != ("kept" if number % 5 else "dropped"):
                raise SystemExit(f"trace {number} of {tenant} is not as it was sent: {text}")
    print(f"all nodes were ready after {seconds:.1f} s, and have all {sum(ends.values()) - len(ends)} traces")
    if seconds > MOST_SECONDS:
        raise SystemExit(f"that is more than {MOST_SECONDS} s")


def check_cut(nodes: list[Node], when: str) -> None:
    """Each node must find and count every trace once, with all its spans."""
    spans = "{ span.order >= `shop-000101` }"
    for node in nodes:
        asked = client(node.http, "shop")
        found = asked.json("/v1/traces/search", q=f"{spans} | count() = {CUT_SPANS}", limit=1_000)
        series = asked.json("/v1/query/series", q=f"{spans} | count_over_time()")
        counted = asked.json("/v1/traces/distribution", q=spans)
        figures = (
            sorted((int(row["traceId"], 16), row["spanCount"]) for row in found["traces"]),
            sum(sample["value"] for one in series["series"] for sample in one["samples"]),
            sum(traces for _column, _row, traces, _failed in counted["cells"]),
            [answer["receipt"]["missing"] for answer in (found, series, counted) if not answer["receipt"]["complete"]],
        )
        if figures != ([(number, CUT_SPANS) for number in CUT_TRACES], CUT_SPANS * len(CUT_TRACES), len(CUT_TRACES), []):
            raise SystemExit(f"{when}, {node.http} finds {len(figures[0])} traces, and counts {figures[1:]}")
    print(f"{when}, {len(nodes)} nodes find and count all {len(CUT_TRACES)} traces")


def with_different_cuts(nodes: list[Node], program: str, place: pathlib.Path) -> None:
    """After each span of the traces, another node writes its pages."""
    for number in range(CUT_SPANS):
        send(nodes, "shop", CUT_TRACES, [number + 1])
        time.sleep(0.5)
        nodes[number % len(nodes)].flush()
    upgrade(nodes, program, is_at_once=True)
    until("all replicas are in sync", lambda: not nodes[0].json("/v1/cluster")["lacking"])
    check_cut(nodes, "after the upgrade")
    with Node(program, "--disk-reserve=0B", join=nodes[0], data=place / "4") as joined:
        nodes[1].run("node", "leave")
        nodes[1].stop()
        rest = [nodes[0], nodes[2], joined]
        check_cut(rest, "after a join and a leave")
        joined.run("node", "repair")
        check_cut(rest, "after a repair")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=["at-once", "node-by-node", "cut", "record-node", "record-cluster"])
    parser.add_argument("released", help="the released program")
    parser.add_argument("--binary", default="target/release/spandrel", type=pathlib.Path)
    parser.add_argument("--output", default="recorded.tar.gz")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        place = pathlib.Path(directory)
        with released(arguments.released, 1 if arguments.what == "record-node" else 3, place) as nodes:
            if arguments.what.startswith("record"):
                record(nodes, place, arguments.output)
            elif arguments.what == "cut":
                with_different_cuts(nodes, str(arguments.binary.absolute()), place)
            else:
                under_load(nodes, str(arguments.binary.absolute()), arguments.what == "at-once")


if __name__ == "__main__":
    main()
