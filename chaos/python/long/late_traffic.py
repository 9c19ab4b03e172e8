"""The spans that the part `moves` sends, and what a cluster must hold of them.

The traffic is divided into seconds, by the start of its spans. All late spans of one second have the same delay. So the
truth about a second changes only twice, and the other seconds can be judged exactly while late spans arrive.
"""

import collections
import contextlib
import dataclasses
import http.client
import json
import math
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

from nodes import Client

from .moving_cluster import CHANGE_SECONDS, Cluster
from .turn import Failed

SPANS_PER_TRACE = 5
EXPORTS_PER_SECOND = 10
# Each is longer than the policy's `max_age`, so a late span meets a decided trace.
DELAYS_SECONDS = (4, 15, 8, 22, 11)
# So long after their acknowledgement, spans must be decided and visible: `max_age`, a failover, and `max_age` again.
SETTLE_SECONDS = 6
# Between the late exports that remain at the end.
DRAIN_PAUSE_SECONDS = 0.02
RETRY_SECONDS = 0.1
RETRIED = (429, 502, 503, 504)
# Enough for the exports that are due while the first of them waits for 3 s.
SENDERS = 64


class Kind(NamedTuple):
    failed_span: int | None
    is_last_span_late: bool


# Three of these 30 spans are late. The last kind is dropped at first, and then kept for its late span.
KINDS = (Kind(1, False), Kind(1, True), Kind(None, False), Kind(None, True), Kind(2, False), Kind(SPANS_PER_TRACE, True))


class Trace(NamedTuple):
    id: str
    # The ids of its spans count from 1, which is the root.
    spans: int
    state: str


@dataclasses.dataclass
class Export:
    second: int
    part: int
    is_late: bool
    sent: float = dataclasses.field(default_factory=time.monotonic)
    acknowledged: float = math.inf


def trace_id(number: int) -> str:
    return f"{(number + 1) * 0x9E3779B97F4A7C15F39CC0605CEDC835 % 2**128:032x}"


def prompt_spans(kind: Kind) -> int:
    return SPANS_PER_TRACE - kind.is_last_span_late


class Traffic:
    def __init__(self, cluster: Cluster, spans_per_second: int, origin: int) -> None:
        self.cluster = cluster
        self.traces_per_export = spans_per_second // SPANS_PER_TRACE // EXPORTS_PER_SECOND
        # The start of second 0, on the clocks of the nodes.
        self.origin = origin
        self.exports: list[Export] = []
        self.is_abandoned = False

    def numbers(self, second: int, part: int) -> range:
        first = (second * EXPORTS_PER_SECOND + part) * self.traces_per_export
        return range(first, first + self.traces_per_export)

    def traces(self, second: int, has_late_spans: bool) -> list[Trace]:
        """The truth about a second, before or after its late spans."""
        traces = []
        for number in range(self.numbers(second, 0).start, self.numbers(second + 1, 0).start):
            kind = KINDS[number % len(KINDS)]
            spans = SPANS_PER_TRACE if has_late_spans else prompt_spans(kind)
            traces.append(Trace(trace_id(number), spans, "kept" if kind.failed_span and kind.failed_span <= spans else "dropped"))
        return traces

    def settled(self, since: float) -> dict[int, bool]:
        """The seconds that have been settled from this monotonic time until now, and whether each has its late spans."""
        exports = list(self.exports)
        changing = {export.second for export in exports if export.acknowledged + SETTLE_SECONDS > since}
        counts = collections.Counter(export.second for export in exports if export.second not in changing)
        return {second: count > EXPORTS_PER_SECOND for second, count in counts.items() if count % EXPORTS_PER_SECOND == 0}

    def request(self, export: Export) -> object:
        start = (self.origin + export.second) * 10**9 + export.part * 10**9 // EXPORTS_PER_SECOND
        spans = []
        for number in self.numbers(export.second, export.part):
            kind = KINDS[number % len(KINDS)]
            every = range(1, SPANS_PER_TRACE + 1)
            for span in every[prompt_spans(kind) :] if export.is_late else every[: prompt_spans(kind)]:
                spans.append({
                    "traceId": trace_id(number), "spanId": f"{span:016x}", "parentSpanId": f"{1:016x}" if span > 1 else "",
                    "name": f"step {span}", "status": {"code": 2 if span == kind.failed_span else 0},
                    "startTimeUnixNano": str(start + span * 10**6), "endTimeUnixNano": str(start + 10**7),
                })
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
        return {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}

    def deliver(self, export: Export) -> None:
        """Sends to any node, and retries as an exporter does."""
        request = None if self.is_abandoned else self.request(export)
        while not self.is_abandoned and time.monotonic() < export.sent + CHANGE_SECONDS:
            with contextlib.suppress(OSError, http.client.HTTPException):
                status, body = Client(random.choice(self.cluster.serving).otlp_http).ask("/v1/traces", request)
                if status == http.client.OK and not json.loads(body):
                    export.acknowledged = time.monotonic()
                    return
                if status not in RETRIED:
                    raise Failed(f"an export is rejected: {status} {body.decode()}")
            time.sleep(RETRY_SECONDS)
        raise Failed(f"an export is not acknowledged within {CHANGE_SECONDS} s")

    def send(self, seconds: range, *, is_late: bool) -> None:
        """Sends the prompt or the late spans of these seconds at once."""
        for second in seconds:
            for part in range(EXPORTS_PER_SECOND):
                self.exports.append(Export(second, part, is_late))
                self.deliver(self.exports[-1])

    @contextlib.contextmanager
    def steady(self) -> Iterator[None]:
        """Sends at a fixed rate, however slow the nodes are. The end of the block sends the remaining late spans."""
        ending = threading.Event()
        deliveries: list[Future[None]] = []

        def submit(tick: int, *, is_late: bool) -> None:
            self.exports.append(Export(tick // EXPORTS_PER_SECOND, tick % EXPORTS_PER_SECOND, is_late))
            deliveries.append(pool.submit(self.deliver, self.exports[-1]))

        def pace() -> None:
            late: dict[int, list[int]] = collections.defaultdict(list)
            tick = 0
            while tick % EXPORTS_PER_SECOND or not ending.is_set():
                self.cluster.sleep_until(self.origin + (tick + 1) / EXPORTS_PER_SECOND)
                submit(tick, is_late=False)
                late[tick + DELAYS_SECONDS[tick // EXPORTS_PER_SECOND % len(DELAYS_SECONDS)] * EXPORTS_PER_SECOND].append(tick)
                for earlier in late.pop(tick, []):
                    submit(earlier, is_late=True)
                tick += 1
            for earlier in sorted(tick for ticks in late.values() for tick in ticks):
                time.sleep(DRAIN_PAUSE_SECONDS)
                submit(earlier, is_late=True)

        with ThreadPoolExecutor(SENDERS) as pool:
            pacer = pool.submit(pace)
            try:
                yield
                ending.set()
                pacer.result()
                for delivery in deliveries:
                    delivery.result()
            except BaseException:
                self.is_abandoned = True
                ending.set()
                raise

    def waits_seconds(self) -> list[float]:
        """How long each export has waited so far, with its retries."""
        return [min(export.acknowledged, time.monotonic()) - export.sent for export in self.exports]
