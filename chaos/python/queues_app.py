"""The application of queues.py: a shop that hands receipts to a Celery worker, with stock instrumentation.

    python -m queues_app worker     runs the worker until SIGTERM
    python -m queues_app shop N     places N orders, of which the last one's receipt fails

BROKER is the URL of Redis. With STRIP_HEADERS=1 the shop's messages lose their context, as behind a careless relay.
OpenTelemetry's own variables name the service and the endpoint. Packages are imported by name, so that the type checker
needs none of them.
"""

import os
import sys
from importlib import import_module
from typing import Any

QUEUE = "receipts"
WAIT_SECONDS = 2

celery = import_module("celery")
signals = import_module("celery.signals")
trace = import_module("opentelemetry.trace")
app = celery.Celery("shop", broker=os.environ["BROKER"], backend=os.environ["BROKER"])
app.conf.task_default_queue = QUEUE


def instrument(**_: object) -> None:
    provider = import_module("opentelemetry.sdk.trace").TracerProvider()
    exporter = import_module("opentelemetry.exporter.otlp.proto.http.trace_exporter").OTLPSpanExporter()
    provider.add_span_processor(import_module("opentelemetry.sdk.trace.export").BatchSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    import_module("opentelemetry.instrumentation.celery").CeleryInstrumentor().instrument()
    import_module("opentelemetry.instrumentation.redis").RedisInstrumentor().instrument()


def flush(**_: object) -> None:
    trace.get_tracer_provider().shutdown()


def strip_headers(headers: dict[str, Any], **_: object) -> None:
    headers.pop("traceparent", None)


def send_receipt(order: int, fails: bool) -> int:
    if fails:
        raise ValueError(f"order {order} has no address")
    return order


receipt = app.task(name="send_receipt")(send_receipt)


def shop(orders: int) -> None:
    """Prints the trace id of each order, and waits until the worker has handled all."""
    instrument()
    if os.environ.get("STRIP_HEADERS") == "1":
        signals.before_task_publish.connect(strip_headers)
    results = []
    for order in range(1, orders + 1):
        with trace.get_tracer("shop").start_as_current_span("POST /orders", kind=trace.SpanKind.SERVER) as span:
            results.append(receipt.apply_async((order, order == orders), countdown=WAIT_SECONDS))
            print(f"{span.get_span_context().trace_id:032x}")
    for result in results:
        result.get(timeout=60, propagate=False)
    flush()


def worker() -> None:
    # Each process of the pool needs an exporter of its own.
    signals.worker_process_init.connect(instrument)
    signals.worker_process_shutdown.connect(flush)
    app.worker_main(["worker", "--concurrency=1", "--loglevel=warning", "--without-mingle", "--without-gossip"])


if __name__ == "__main__":
    if sys.argv[1] == "worker":
        worker()
    else:
        shop(int(sys.argv[2]))
