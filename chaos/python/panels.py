"""Times the first page, cost and the panels of Grafana's Traces Drilldown over all spans that a node holds.

usage: panels.py [HOST:PORT] [--runs N] [--signal CONDITION]    (default 127.0.0.1:3200; needs Python 3 alone)

The node must hold the demonstration traffic of the last day, and be idle. Requests have the default timeout and use no
cached result. A search follows its cursor until its page is full or its range ends. Prints medians in milliseconds, as a
table of docs/internals/benchmarks.md, and fails if an answer is incomplete. With `--signal "kind = server"` it times only the
panels of roots, for these spans instead.
"""

import argparse
import statistics
import time

from nodes import Client, Json
from series_rate import Node, held_range

SERIES, SEARCH = "/v1/query/series", "/v1/traces/search"
SIGNAL = "nestedSetParent < 0"
ROOTS, FAILED = f"{{ {SIGNAL} && true }}", f"{{ {SIGNAL} && true && status = error }}"
TREE = "select(status, resource.service.name, name, nestedSetParent, nestedSetLeft, nestedSetRight)"
EXCEPTIONS = "select(resource.service.name, event.exception.message, event.exception.stacktrace, event.exception.type)"
ROWS: list[tuple[str, str, Json]] = [
    ("First page: traces", SEARCH, {"limit": 20}),
    ("First page: heat map", "/v1/traces/distribution", {}),
    ("First page: what differs", "/v1/traces/differences", {}),
    ("Its heat map of a common value", "/v1/traces/distribution", {"tag": "db.response.returned_rows=3"}),
    ("Cost", "/v1/cost", {}),
    ("Rate", SERIES, {"q": f"{ROOTS} | rate()"}),
    ("Errors", SERIES, {"q": f"{FAILED} | rate()"}),
    ("Histogram", SERIES, {"q": f"{ROOTS} | histogram_over_time(duration) with(sample=true)"}),
    ("p90", SERIES, {"q": f"{ROOTS} | quantile_over_time(duration, 0.9)"}),
    ("p90 of all spans by service", SERIES,
     {"q": "{ true && resource.service.name != nil } | quantile_over_time(duration, 0.9) by (resource.service.name)"}),
    ("Rate by route", SERIES, {"q": "{ kind = server && span.http.route != nil } | rate() by (span.http.route)"}),
    ("Histogram of database calls", SERIES, {"q": '{ span.db.system.name != "" } | histogram_over_time(duration)'}),
    ("Comparison of roots", SERIES, {"q": f"{ROOTS} | compare({{ status = error }})", "instant": "true"}),
    ("Comparison of all spans", SERIES, {"q": "{ true } | compare({ duration >= 1s && duration <= 2s })", "instant": "true"}),
    ("Structure", SEARCH, {"q": f"({ROOTS} &>> {{ kind = server }}) || ({ROOTS}) | {TREE}", "limit": 200, "spss": 20}),
    ("Structure of errors", SEARCH,
     {"q": f"({FAILED} &>> {{ status = error }}) || ({FAILED}) | {TREE}", "limit": 200, "spss": 20}),
    ("List of spans", SEARCH, {"q": f"{ROOTS} | select(span.http.status_code)", "limit": 200, "spss": 10}),
    ("Slow spans", SEARCH, {"q": f"{{ {SIGNAL} && duration > 1.2s }}", "limit": 200, "spss": 10}),
    ("Exceptions", SEARCH, {"q": f"{FAILED} | {EXCEPTIONS}", "limit": 400, "spss": 10}),
    ("Keys", "/v1/tags", {}),
    ("Values", "/v1/tags/http.route/values", {}),
    ("A structural series", SERIES, {"q": "{ kind = server } > { status = error } | rate()"}),
    ("Text that no statement has", SEARCH, {"q": '{ span.db.query.text =~ ".*zebra.*" }', "limit": 20}),
    ("Text that no span has", SEARCH, {"contains": "zebra", "limit": 20}),
]


def ask(client: Client, path: str, parameters: Json) -> tuple[float, Json]:
    """The milliseconds of all requests, and the last answer."""
    began = time.perf_counter()
    answer = client.json(path, **parameters)
    while "restBefore" in answer and len(answer["traces"]) < parameters["limit"]:
        if any(part["to"] > answer["restBefore"] for part in answer["receipt"]["missing"]):
            break
        answer = client.json(path, **parameters, cursor=answer["nextCursor"])
    return (time.perf_counter() - began) * 1e3, answer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("host", nargs="?", default="127.0.0.1:3200")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--signal")
    arguments = parser.parse_args()
    node, incomplete = Node(arguments.host), []
    held = held_range(node)
    print("| | ms | share read |\n|---|---|---|")
    for name, path, parameters in ROWS:
        if arguments.signal:
            if SIGNAL not in parameters.get("q", ""):
                continue
            parameters = parameters | {"q": parameters["q"].replace(SIGNAL, arguments.signal)}
        times, answers = zip(*(ask(node.client, path, held | parameters) for _ in range(arguments.runs)), strict=True)
        incomplete += [(name, one["receipt"]["missing"]) for one in answers if not one["receipt"]["complete"]]
        share = answers[0].get("readShare")
        print(f"| {name} | {statistics.median(times):,.0f} | {f'{share:.1%}' if share else ''} |", flush=True)
    if incomplete:
        raise SystemExit(f"incomplete: {incomplete}")


if __name__ == "__main__":
    main()
