"""Asks a changing cluster about its traffic, and compares each answer with what was sent."""

import collections
import contextlib
import datetime
import http.client
import json
import random
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor

from nodes import Client, Json, Node

from .late_traffic import Trace, Traffic

PAUSE_SECONDS = 0.05
FETCHES = 3
# A question gets a client, and the seconds to ask about. It returns the differences from the truth.
Question = Callable[[Client, range], list[str]]


class Incomplete(Exception):
    """The node says that its answer lacks something, or gives none."""


def get(client: Client, path: str, **parameters: object) -> Json:
    try:
        status, body = client.ask(f"{path}?{urllib.parse.urlencode(parameters)}")
    except (OSError, http.client.HTTPException) as error:
        raise Incomplete(repr(error)) from error
    # That a trace is unknown is an answer, and will be judged.
    if status not in (http.client.OK, http.client.NOT_FOUND):
        raise Incomplete(f"{status} {body.decode()}")
    answer: Json = json.loads(body)
    receipt = answer.get("receipt", answer)
    if status == http.client.OK and (not receipt["complete"] or answer.get("isEstimate")):
        raise Incomplete(str(receipt["missing"] or "an estimate"))
    return answer


class Answers:
    def __init__(self, traffic: Traffic) -> None:
        self.traffic = traffic
        self.asked: collections.Counter[str] = collections.Counter()
        self.faults: dict[str, list[str]] = collections.defaultdict(list)
        # Between these monotonic times an answer may be incomplete, but not wrong.
        self.outage = (0.0, 0.0)

    def between(self, seconds: range) -> dict[str, int]:
        return {"from": self.traffic.origin + seconds.start, "to": self.traffic.origin + seconds.stop}

    def compare_sums(self, found: Mapping[int, float], seconds: range, began: float, weight: Callable[[Trace], int]) -> list[str]:
        differences = []
        for second, has_late_spans in self.traffic.settled(began).items():
            wanted = sum(weight(trace) for trace in self.traffic.traces(second, has_late_spans) if trace.state == "kept")
            if second in seconds and found.get(second, 0) != wanted:
                differences.append(f"second {second} has {found.get(second, 0)} instead of {wanted}")
        return differences

    def series(self, client: Client, seconds: range, function: str = "count_over_time") -> list[str]:
        began = time.monotonic()
        answer = get(client, "/v1/query/series", q=f"{{}} | {function}() with(sample=false)", step="1s", **self.between(seconds))
        # A sample has the time at which its step ends.
        found = {
            int(datetime.datetime.fromisoformat(sample["time"]).timestamp()) - 1 - self.traffic.origin: sample["value"]
            for series in answer["series"] for sample in series["samples"]
        }
        return self.compare_sums(found, seconds, began, lambda trace: trace.spans)

    def rate(self, client: Client, seconds: range) -> list[str]:
        return self.series(client, seconds, "rate")

    def count(self, client: Client, seconds: range) -> list[str]:
        began = time.monotonic()
        answer = get(client, "/v1/traces/distribution", columns=len(seconds), **self.between(seconds))
        found: collections.Counter[int] = collections.Counter()
        for column, _row, traces, _failed in answer["cells"]:
            found[seconds.start + column] += traces
        return self.compare_sums(found, seconds, began, lambda _: 1)

    def search(self, client: Client, seconds: range, **include: str) -> list[str]:
        began = time.monotonic()
        (second,) = seconds
        answer = get(client, "/v1/traces/search", limit=1_000, hints="false", **include, **self.between(seconds))
        if (has_late_spans := self.traffic.settled(began).get(second)) is None:
            return []
        found = collections.Counter(Trace(row["traceId"], row["spanCount"], row["state"]) for row in answer["traces"])
        sent = self.traffic.traces(second, has_late_spans)
        wanted = collections.Counter(trace for trace in sent if include or trace.state == "kept")
        if found == wanted:
            return []
        lacking = sorted(wanted - found)
        surplus = sorted(found - wanted)
        return [f"second {second} lacks {len(lacking)} {lacking[:1]} and has {len(surplus)} {surplus[:1]}"]

    def search_dropped(self, client: Client, seconds: range) -> list[str]:
        return self.search(client, seconds, include="dropped")

    def fetch(self, client: Client, seconds: range) -> list[str]:
        began = time.monotonic()
        (second,) = seconds
        place = random.randrange(len(self.traffic.traces(second, False)))
        answer = get(client, f"/v1/traces/{self.traffic.traces(second, False)[place].id}")
        if (has_late_spans := self.traffic.settled(began).get(second)) is None:
            return []
        wanted = self.traffic.traces(second, has_late_spans)[place]
        scopes = [scope for resource in answer.get("trace", {}).get("resourceSpans", []) for scope in resource["scopeSpans"]]
        spans = sorted(int(span["spanId"], 16) for scope in scopes for span in scope["spans"])
        if (spans, answer.get("state")) == (list(range(1, wanted.spans + 1)), wanted.state):
            return []
        return [f"{wanted} of second {second} is {answer.get('state', answer)} with the spans {spans}"]

    def ask(self, question: Question, node: Node, seconds: range) -> None:
        cluster = self.traffic.cluster
        process = node.process
        began = time.monotonic()
        try:
            fault, details = "wrong", question(Client(node.http), seconds)
        except Incomplete as reason:
            is_stopped = node not in cluster.serving or node.process is not process
            if is_stopped or (self.outage[0] <= time.monotonic() and began < self.outage[1]):
                return
            fault, details = "incomplete", [str(reason)]
        self.asked[question.__name__] += 1
        if details:
            place = f"at {cluster.now() - self.traffic.origin:.1f} s on node {cluster.nodes.index(node) + 1}"
            self.faults[f"{question.__name__} is {fault}"].append(f"{place}: {'; '.join(details)[:300]}")

    def ask_for_sums(self, node: Node, seconds: range) -> None:
        self.ask(self.series, node, seconds)
        self.ask(self.count, node, seconds)

    def ask_for_traces(self, second: int) -> None:
        for question in (self.search, self.search_dropped, *[self.fetch] * FETCHES):
            self.ask(question, random.choice(self.traffic.cluster.serving), range(second, second + 1))

    @contextlib.contextmanager
    def steady(self) -> Iterator[None]:
        ending = threading.Event()

        def keep_asking() -> None:
            while not ending.wait(PAUSE_SECONDS):
                if settled := list(self.traffic.settled(time.monotonic())):
                    self.ask_for_sums(random.choice(self.traffic.cluster.serving), range(max(settled) + 1))
                    self.ask_for_traces(random.choice(settled))

        with ThreadPoolExecutor(1) as pool:
            asker = pool.submit(keep_asking)
            try:
                yield
            finally:
                ending.set()
                asker.result()

    def report(self) -> list[str]:
        """Prints the figures, and returns the kinds of faults."""
        print("answers:", ", ".join(f"{count} {name}" for name, count in self.asked.items()))
        for kind, faults in self.faults.items():
            print(f"{kind} {len(faults)} times\n  first {faults[0]}\n  last {faults[-1]}")
        return list(self.faults)
