"""Starts, asks and stops nodes for the scripts beside it. Needs Python 3 alone, and Linux for the figures of a process."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import pathlib
import platform
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
from typing import Any

HOST = "127.0.0.1"
LISTENERS = ("http", "otlp-grpc", "otlp-http", "link")
DEADLINE_SECONDS = 120
POLL_SECONDS = 0.01
# The library of Debian's package `faketime`, which gives a node another clock.
FAKETIME = f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1"
Json = dict[str, Any]


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server((HOST, 0))) for _ in range(count)]
        return [f"{HOST}:{one.getsockname()[1]}" for one in sockets]


def disk_bytes(directory: pathlib.Path) -> int:
    return sum(file.stat().st_blocks * 512 for file in directory.rglob("*") if file.is_file())


class Client:
    """Asks the server at HOST:PORT or a URL. Without `keep_alive` each request has its own connection."""

    def __init__(self, address: str, keep_alive: bool = False, timeout: float = DEADLINE_SECONDS) -> None:
        self.url = urllib.parse.urlsplit(address if "://" in address else f"http://{address}")
        kind = http.client.HTTPSConnection if self.url.scheme == "https" else http.client.HTTPConnection
        self.connection, self.keep_alive = kind(self.url.netloc, timeout=timeout), keep_alive
        self.headers: dict[str, str] = {}

    def timed(self, path: str, body: object = None) -> tuple[float, int, bytes]:
        """Milliseconds, status and body of the response to a GET, or to a POST of `body` as JSON."""
        text, headers = (None, {}) if body is None else (json.dumps(body), {"content-type": "application/json"})
        # A measurement must not get the result of an earlier one.
        headers["cache-control"] = "no-cache"
        try:
            began = time.perf_counter()
            self.connection.request("POST" if text else "GET", self.url.path + path, text, {**headers, **self.headers})
            response = self.connection.getresponse()
            answer = response.read()
            return (time.perf_counter() - began) * 1e3, response.status, answer
        finally:
            if not self.keep_alive:
                self.connection.close()

    def ask(self, path: str, body: object = None) -> tuple[int, bytes]:
        return self.timed(path, body)[1:]

    def read(self, path: str, body: object = None) -> bytes:
        """The body of a response, which must be no error."""
        status, answer = self.ask(path, body)
        if status >= http.client.BAD_REQUEST:
            raise SystemExit(f"{path}: {status} {answer.decode()}")
        return answer

    def json(self, path: str, body: object = None, /, **parameters: object) -> Json:
        return dict(json.loads(self.read(f"{path}?{urllib.parse.urlencode(parameters)}" if parameters else path, body)))

    def series(self, name: str, *labels: str) -> dict[tuple[str, ...], float]:
        """The values of a metric, summed by these labels."""
        sums: dict[tuple[str, ...], float] = {}
        for line in self.read("/metrics").decode().splitlines():
            if line.startswith((name + " ", name + "{")):
                found = dict(re.findall(r'(\w+)="([^"]*)"', line))
                key = tuple(found[label] for label in labels)
                sums[key] = sums.get(key, 0) + float(line.rsplit(" ", 1)[1])
        return sums

    def metric(self, name: str, **labels: str) -> float:
        """The sum of a metric's values with these labels."""
        return self.series(name, *labels).get(tuple(labels.values()), 0)

    def flush(self) -> None:
        self.read("/v1/admin/flush", {})


class Node(Client):
    """A node as a child process. It is ready at the start of a `with` block, and killed at the end.

    Its home, log, data and working directory are temporary. With `data` it uses that data directory, which stays, and the
    caller's working directory. It listens on free ports, or on `port` and the next three. `env` adds to its environment.
    """

    def __init__(
        self, program: str, *flags: object, join: Node | None = None, data: str | pathlib.Path | None = None,
        port: int | None = None, env: dict[str, str] | None = None, keep_alive: bool = False,
    ) -> None:
        addresses = [f"{HOST}:{port + at}" for at in range(len(LISTENERS))] if port else free_addresses(len(LISTENERS))
        self.http, self.grpc, self.otlp_http = addresses[:3]
        self.link: str = addresses[3]
        super().__init__(self.http, keep_alive)
        self.program = os.path.abspath(program) if os.sep in program else program
        self.data, self.env = data, env or {}
        self.member = join
        self.words = ["node", *(["join", join.link] if join else ["start"]), f"--data-dir={data or 'data'}", *map(str, flags)]
        self.words += [f"--{name}-addr={address}" for name, address in zip(LISTENERS, addresses, strict=True)]

    def __enter__(self) -> Node:
        # By default SIGTERM ends Python without leaving its `with` blocks.
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
        self.cleanup = contextlib.ExitStack()
        self.home = self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="spandrel-node-"))
        self.log = pathlib.Path(self.home, "node.log")
        try:
            self.start()
        except BaseException:
            self.cleanup.close()
            raise
        return self

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        with self.cleanup:
            if isinstance(error, Exception):
                print(self.end_of_log(), file=sys.stderr)

    def user_home(self) -> str:
        """The nodes of a cluster share a home directory, so that they join without a token."""
        return self.member.user_home() if self.member else self.home

    def end_of_log(self) -> str:
        return f"--- log of the node at {self.http}\n{self.log.read_text(errors='replace')[-2_000:]}"

    def start(self) -> None:
        """Starts the node, also after `stop` or `kill`, and waits until it is ready."""
        env, cwd = {**os.environ, **self.env, "HOME": self.user_home()}, None if self.data else self.home
        began = time.monotonic()
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([self.program, *self.words], stdout=log, stderr=log, env=env, cwd=cwd)
        self.cleanup.callback(self.kill)
        while self.process.poll() is None and time.monotonic() < began + DEADLINE_SECONDS:
            with contextlib.suppress(OSError, http.client.HTTPException):
                if Client(self.http, timeout=1).ask("/ready")[0] == http.client.OK:
                    self.ready_seconds = time.monotonic() - began
                    return
            time.sleep(POLL_SECONDS)
        why = f"is not ready within {DEADLINE_SECONDS} s" if self.process.poll() is None else f"ended with {self.process.poll()}"
        raise SystemExit(f"the node {why}\n{self.end_of_log()}")

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Returns the node's exit code."""
        self.connection.close()
        self.process.send_signal(how)
        return self.process.wait(DEADLINE_SECONDS)

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def command(self, *words: object) -> list[str]:
        """A command line of the node's program that is directed at this node."""
        target = f"--endpoint=http://{self.grpc}" if words[0] == "demo" else f"--addr=http://{self.http}"
        return [self.program, *map(str, words), target]

    def run(self, *words: object, env: dict[str, str] | None = None) -> str:
        """The output of a command, which must succeed."""
        env = {**os.environ, **(env or {}), "HOME": self.user_home()}
        done = subprocess.run(self.command(*words), capture_output=True, check=False, text=True, env=env)
        if done.returncode != 0:
            raise SystemExit(f"{' '.join(done.args)} ended with {done.returncode}\n{done.stderr}")
        return done.stdout

    def cpu_seconds(self) -> float:
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def anonymous_bytes(self) -> int:
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return sum(int(line.split()[1]) * 1024 for line in status if line.startswith("RssAnon"))
