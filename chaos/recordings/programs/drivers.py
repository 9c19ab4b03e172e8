"""Records all programs into the folder that the argument names. `.ci/long recordings` runs it beside their libraries.

A driver notes what it has caused and what it was answered. It never reads a span.
"""

import importlib.metadata
import json
import os
import pathlib
import signal
import sys
import tempfile

from recorder import HOST, Recorder, free_port


def express_graphql(recorder: Recorder) -> None:
    port = recorder.start("catalog", "catalog.js", recorder.server_port)
    # The program parses its schema when it starts. Work that a service begins by itself counts as a request without a caller.
    recorder.note("requests", "catalog", calls=1, errors=0)
    recorder.request("catalog", port, "/graphql?query={items{id,price}}", 200)
    for currency, attempts, status, cause in (
        2 * [("EUR", [200], 200, "")]
        + 4 * [("EUR", [503, 200], 200, "")]
        + 3 * [("XXX", [503, 200], 500, "RangeError & the currency is unknown")]
        + 2 * [("EUR", [504], 502, f"HTTP 504 & {HOST}")]
    ):
        recorder.outside_statuses += attempts
        recorder.request("catalog", port, f"/quotes/{currency}", status, cause)
        assert not recorder.outside_statuses
        for attempt in attempts:
            recorder.note("edges", f"service:catalog -> external:{HOST}", calls=1, errors=attempt != 200)
        recorder.note("recovered", "HTTP 503", traces=503 in attempts and not cause)


def fastify(recorder: Recorder, **variables: str) -> None:
    port = recorder.start("profiles", "accounts.js", recorder.start("accounts", "accounts.js", **variables), **variables)
    for name, status, cause in 5 * [("ann", 200, "")] + 3 * [("damaged", 502, "TypeError & the account has no owner")]:
        recorder.request("profiles", port, f"/profiles/{name}", status, cause)
        recorder.note_call("service:profiles", "accounts", bool(cause))
    recorder.request("profiles", port, "/nowhere", 404)


def fastify_nested(recorder: Recorder) -> None:
    """Up to 0.19, @fastify/otel puts a second server span below that of Node.js."""
    fastify(recorder, NESTING="1")


def fastapi_sqlalchemy(recorder: Recorder) -> None:
    port = recorder.start("shop", "shop.py")
    for path, cause in (
        [("/prices/tea", ""), ("/add/rice", ""), ("/add/milk", "")]
        + 4 * [("/prices/air", "ZeroDivisionError")]
        + 3 * [("/prices/salt", "KeyError")]
        + 2 * [("/add/tea", "UNIQUE constraint failed")]
    ):
        recorder.request("shop", port, path, 500 if cause else 200, cause)
        # A request calls the database twice: it connects, and it runs its statement.
        recorder.note("edges", "service:shop -> database:sqlite", calls=2, errors=path == "/add/tea")


def grpc(recorder: Recorder) -> None:
    stock = recorder.start("stock", "stock.py")
    checkout = recorder.start("checkout", "checkout.js", stock)
    kiosk = recorder.start("kiosk", "checkout.js", stock, OTEL_PROPAGATORS="none")
    for item, cause in 4 * [("tea", "")] + 3 * [("unicorn", "NOT_FOUND")] + 2 * [("ice", "UNAVAILABLE")]:
        recorder.request("checkout", checkout, f"/buy/{item}", 502 if cause else 200, cause)
        recorder.note("edges", "service:checkout -> service:stock", calls=1, errors=bool(cause))
        # Like a 404, NOT_FOUND fails the call, but is no error of the server.
        recorder.note("requests", "stock", calls=1, errors=cause == "UNAVAILABLE")
    for _ in range(5):
        recorder.request("kiosk", kiosk, "/buy/tea", 200)
        # No trace joins the two ends of this call, so the map must not either.
        recorder.note("edges", f"service:kiosk -> external:{HOST}", calls=1, errors=0)
        recorder.note_call("user", "stock")
        recorder.note("findings", "error broken_call stock kiosk", spans=1)


def start_broker(recorder: Recorder) -> int:
    home = recorder.running.enter_context(tempfile.TemporaryDirectory())
    port, mapper = free_port(), free_port()
    erlang = {"HOME": home, "ERL_EPMD_ADDRESS": HOST, "ERL_EPMD_PORT": str(mapper)}
    # Erlang would otherwise start its port mapper as a daemon, which outlives the broker.
    recorder.run(["epmd"], mapper, signal.SIGTERM, **erlang)
    settings = {
        "RABBITMQ_NODENAME": "rabbit@localhost",
        "RABBITMQ_NODE_IP_ADDRESS": HOST,
        "RABBITMQ_NODE_PORT": str(port),
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
        "RABBITMQ_MNESIA_BASE": home,
        "RABBITMQ_LOG_BASE": home,
        "RABBITMQ_ENABLED_PLUGINS_FILE": f"{home}/plugins",
    }
    recorder.run(["rabbitmq-server"], port, signal.SIGTERM, **erlang, **settings)
    return port


def rabbitmq(recorder: Recorder) -> None:
    broker = start_broker(recorder)
    worker = recorder.processes[recorder.start("billing", "orders.js", broker, QUEUE="invoices")]
    port = recorder.start("orders", "orders.js", broker)
    for state, cause in 5 * [("paid", "")] + 2 * [("unpaid", "nack")]:
        recorder.request("orders", port, f"/orders/{state}", 202, cause)
        assert worker.stdout and worker.stdout.readline().strip() == (cause or "ack")
        recorder.note("requests", "billing", calls=1, errors=bool(cause))
        recorder.note("queues", "service:orders -> service:billing", sent=1, handled=1, failed=bool(cause))


def zipkin(recorder: Recorder) -> None:
    def note_calls(failed: bool) -> None:
        recorder.note_call("service:web", "proxy", failed)
        recorder.note_call("service:proxy", "shop", failed)
        recorder.note("edges", "service:shop -> database:sqlite", calls=2, errors=0)

    shop = recorder.start("shop", "shop.py", OTEL_TRACES_EXPORTER="zipkin_json", OTEL_PROPAGATORS="b3multi")
    port = recorder.start("web", "zipkin_proxy.js", recorder.start("proxy", "zipkin_proxy.js", shop), START="/prices/tea")
    # The call at the start is work that the service begins by itself.
    recorder.note("requests", "web", calls=1, errors=0)
    note_calls(False)
    for item, cause in 4 * [("tea", "")] + 3 * [("air", "ZeroDivisionError")]:
        recorder.request("web", port, f"/prices/{item}", 502 if cause else 200, cause)
        note_calls(bool(cause))


def versions() -> dict[str, str]:
    found = {name: importlib.metadata.version(name) for name in pathlib.Path("requirements.txt").read_text().split()}
    for name in json.loads(pathlib.Path("package.json").read_text())["dependencies"]:
        found[name] = json.loads(pathlib.Path("node_modules", name, "package.json").read_text())["version"]
    return found


def main() -> None:
    folder = pathlib.Path(sys.argv[1]).resolve()
    folder.mkdir(exist_ok=True)
    os.chdir(pathlib.Path(__file__).parent)
    (folder / "versions.json").write_text(json.dumps(versions(), indent=2) + "\n")
    for driver in (express_graphql, fastify, fastify_nested, fastapi_sqlalchemy, grpc, rabbitmq, zipkin):
        with Recorder() as recorder:
            with recorder.running:
                driver(recorder)
            recorder.shutdown()
            recorder.save(folder / driver.__name__)


main()
