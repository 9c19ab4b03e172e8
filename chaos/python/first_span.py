"""Checks an installed program: its node takes a span, serves the web interface, and still has the span after a restart.

usage: first_span.py PROGRAM    (needs Python 3 alone; exits with 0 only if all of that holds)
"""

import os
import sys
import time

from nodes import Client, Node


def require(holds: bool, claim: str) -> None:
    if not holds:
        raise SystemExit(f"FAILED {claim}")
    print(f"ok     {claim}", flush=True)


def main(program: str) -> None:
    trace, name, now = os.urandom(16).hex(), "first-span", time.time_ns()
    times = {"startTimeUnixNano": str(now - 1_000_000), "endTimeUnixNano": str(now)}
    # The default policy keeps every trace with a failed span.
    span = {"traceId": trace, "spanId": os.urandom(8).hex(), "name": name, "status": {"code": 2}, **times}
    with Node(program) as node:
        try:
            Client(node.otlp_http).read("/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
            require(name in node.run("query", "trace", trace), "the span is found")
            require(b"Spandrel</title>" in node.read("/"), "the start page is served")
            require(node.stop() == 0, "the node stops in good order")
            node.start()
            require(name in node.run("query", "trace", trace), "the span is found after a restart")
        finally:
            # A package's launcher can pass SIGTERM on to the node, but not SIGKILL.
            node.stop()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        raise SystemExit(__doc__)
    main(sys.argv[1])
