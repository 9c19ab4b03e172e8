"""Checks the doctor and flows with a real application: Celery on Redis, with OpenTelemetry's stock instrumentation.

The doctor must find nothing, the flow of an order must show its wait in the queue, and once the messages lose their
headers the doctor must name the worker. Exits with 1 otherwise. It starts its own node and Redis on free ports. It is not
run by `cargo test`, because it needs `redis-server` and packages:

    python3 -m venv /tmp/queues
    /tmp/queues/bin/pip install 'celery[redis]' opentelemetry-sdk==1.38.0 opentelemetry-exporter-otlp-proto-http==1.38.0 \\
        opentelemetry-instrumentation-celery==0.59b0 opentelemetry-instrumentation-redis==0.59b0
    /tmp/queues/bin/python chaos/python/queues.py --binary target/release/spandrel
"""

import argparse
import contextlib
import os
import pathlib
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from nodes import Node, free_addresses

ORDERS = 10
# The application delays each message by 2 s, counted from shortly before its producer span ends.
LEAST_WAIT_MS = 1_500
DEADLINE_SECONDS = 60
POLL_SECONDS = 0.1
APP = [sys.executable, "-B", str(pathlib.Path(__file__).with_name("queues_app.py"))]


@contextlib.contextmanager
def running(command: list[str], log: pathlib.Path, variables: dict[str, str]) -> Iterator[None]:
    """Runs a server, and stops it in good order. Its log is shown if anything fails meanwhile."""
    with log.open("w") as file:
        process = subprocess.Popen(command, stdout=file, stderr=file, env={**os.environ, **variables}, cwd=log.parent)
    try:
        yield
    except Exception:
        print(f"--- {log.name}\n{log.read_text()[-2_000:]}", file=sys.stderr)
        raise
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()


def wait_for(attempt: Callable[[], object]) -> None:
    """Repeats an attempt until it raises no error of the network."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            attempt()
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(POLL_SECONDS)


@dataclass
class Servers:
    node: Node
    directory: pathlib.Path
    redis: str

    def show(self, *arguments: str) -> int:
        """Runs a command with its output, and returns its exit code."""
        print(f"$ spandrel {' '.join(arguments)}", flush=True)
        code = subprocess.run(self.node.command(*arguments), check=False).returncode
        print(f"(exit code {code})\n", flush=True)
        return code

    def place_orders(self, strips_headers: bool) -> list[str]:
        """Runs the shop and the worker until both have exported everything. Returns the traces of the orders."""
        shared = {"BROKER": f"redis://{self.redis}", "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{self.node.otlp_http}"}
        of_shop = {**os.environ, **shared, "OTEL_SERVICE_NAME": "shop", "STRIP_HEADERS": str(int(strips_headers))}
        with running([*APP, "worker"], self.directory / "worker.log", {**shared, "OTEL_SERVICE_NAME": "worker"}):
            return subprocess.check_output([*APP, "shop", str(ORDERS)], env=of_shop, text=True).split()

    def findings(self) -> list[tuple[str, str, str, int]]:
        found: list[dict[str, Any]] = self.node.json("/v1/doctor?settled=true")["findings"]
        return [(one["check"], one["service"], one["peer"], one["spans"]) for one in found]


def check(servers: Servers) -> dict[str, bool]:
    doctor = ("doctor", "--settled", "--strict", "--min-traces", str(ORDERS))
    failed_order = servers.place_orders(strips_headers=False)[-1]
    results = {"the doctor finds nothing": servers.show(*doctor) == 0}

    servers.show("query", "flow", failed_order)
    handovers = servers.node.json(f"/v1/traces/{failed_order}/flow")["handovers"]
    waits = [(one["from"]["service"], one["to"]["service"], one["queue"], one["waitMs"] >= LEAST_WAIT_MS) for one in handovers]
    results["the flow shows the wait"] = waits == [("shop", "worker", "receipts", True)]

    servers.place_orders(strips_headers=True)
    is_named = servers.findings() == [("unlinked_consumer", "worker", "receipts", ORDERS)]
    results["without headers the doctor names the worker"] = servers.show(*doctor) == 3 and is_named
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/spandrel", type=os.path.abspath)
    binary = parser.parse_args().binary
    with Node(binary, "--disk-reserve", "64MiB") as node:
        servers = Servers(node, pathlib.Path(node.home), free_addresses(1)[0])
        host, port = servers.redis.split(":")
        broker = ["redis-server", "--bind", host, "--port", port, "--save", ""]
        with running(broker, servers.directory / "redis.log", {}):
            wait_for(lambda: socket.create_connection((host, int(port))).close())
            results = check(servers)
    for claim, holds in results.items():
        print(f"{'ok    ' if holds else 'FAILED'} {claim}")
    return 0 if all(results.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
