"""Stands in for the scheduler and the kubelets of one namespace, and fails when a second pod is stopped.

It runs the command of a job as a process. Nodes do not run: their pods only get the status that a check chooses.
A pod that is bound to a machine stays until its kubelet lets it go, so no stop can pass unseen between two steps.
"""

import contextlib
import http.server
import os
import pathlib
import shutil
import ssl
import threading
import time
from collections.abc import Callable
from typing import Literal

from nodes import HOST, Json

from .control_plane import ControlPlane
from .programs import background
from .turn import Failed, Turn

# A node's container is ready, runs without being ready, waits for nodes of another protocol, or does not run.
State = Literal["ready", "starting", "held", "broken"]
# Only a pod that is held has an address, at which `HeldNode` answers for it.
HELD_ADDRESS = "127.0.32.1"
ZONES = ("north", "east", "south")
# Longer than the job waits between its steps, so that it meets pods in each phase.
STOP_SECONDS = START_SECONDS = 1.5
# Pods claim to be ready since then, which saves the wait for `minReadySeconds`.
LONG_AGO = "2020-01-01T00:00:00Z"


class SecondPodStopped(Failed):
    """A pod that served was stopped while another one was away."""


class HeldNode(http.server.BaseHTTPRequestHandler):
    """Answers with the words of the program."""

    def do_GET(self) -> None:
        source = pathlib.Path("actors/runtime/src/status/start_phase.rs").read_text()
        self.send_response(http.HTTPStatus.SERVICE_UNAVAILABLE)
        self.end_headers()
        self.wfile.write(source.partition("Self::OtherProtocol =>")[2].split('"')[1].encode())

    def log_message(self, *_: object) -> None:
        pass


class LogServer(http.server.HTTPServer):
    """The port of the kubelets, at which the API server reads the log of a container."""

    log: Callable[[], str]


class LogReader(http.server.BaseHTTPRequestHandler):
    server: LogServer

    def do_GET(self) -> None:
        is_of_settings = self.path.partition("?")[0].endswith("/spandrel-0/settings")
        self.send_response(http.HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(self.server.log().encode() if is_of_settings else b"")

    def log_message(self, *_: object) -> None:
        pass


def ordinal(pod: Json) -> int:
    return int(pod["metadata"]["name"].rpartition("-")[2])


def tag(pod: Json) -> str:
    return str(pod["spec"]["containers"][0]["image"].rpartition(":")[2])


def is_stopping(pod: Json) -> bool:
    return "deletionTimestamp" in pod["metadata"]


def was_ready(pod: Json) -> bool:
    return any((one["type"], one["status"]) == ("Ready", "True") for one in pod["status"].get("conditions", []))


class Kubelet:
    def __init__(self, turn: Turn, plane: ControlPlane, namespace: str, place: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.turn, self.plane, self.namespace, self.place, self.stack = turn, plane, namespace, place, stack
        self.path = f"/api/v1/namespaces/{namespace}"
        # What becomes of the pod with an ordinal and an image tag.
        self.fate: Callable[[int, str], State] = lambda _ordinal, _tag: "ready"
        self.pods: dict[int, Json] = {}
        # The ordinals of the pods that were stopped, in order.
        self.stopped: list[int] = []
        # These are by the uid of a pod.
        self.born: dict[str, float] = {}
        self.stopping_since: dict[str, float] = {}
        self.states: dict[str, State] = {}
        self.jobs: dict[str, tuple[contextlib.ExitStack, Callable[[], int | None]]] = {}

    def change_protocol(self, new_tag: str) -> None:
        """From now on pods with this image tag wait while any pod has another one."""
        server = self.stack.enter_context(http.server.HTTPServer((HELD_ADDRESS, 3200), HeldNode))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.stack.callback(server.shutdown)
        self.fate = lambda _, own: "held" if own == new_tag and any(tag(pod) != own for pod in self.pods.values()) else "ready"

    def judge_settings(self, outcome: Callable[[dict[str, str]], str]) -> None:
        """From now on the log of pod 0 has this outcome for the files of its settings."""

        def log() -> str:
            files = self.plane.ask("GET", f"{self.path}/configmaps/spandrel-files")["data"]
            return f"settings {files['version']} are {outcome(files)}\n"

        server = self.stack.enter_context(LogServer((HOST, 0), LogReader))
        server.log = log
        # The API server does not check the certificates of kubelets, so its own will do.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.plane.authority, self.plane.authority.with_suffix(".key"))
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.stack.callback(server.shutdown)
        endpoints = {"kubeletEndpoint": {"Port": server.server_port}}
        status = {"addresses": [{"type": "InternalIP", "address": HOST}], "daemonEndpoints": endpoints}
        self.plane.ask("PATCH", f"/api/v1/nodes/{ZONES[0]}/status", {"status": status})

    def serving(self) -> dict[int, str]:
        """The image tags of the pods that are ready."""
        return {at: tag(pod) for at, pod in self.pods.items() if was_ready(pod) and not is_stopping(pod)}

    def step(self) -> None:
        listed = self.plane.ask("GET", f"{self.path}/pods")["items"]
        self.pods = {ordinal(pod): pod for pod in listed if pod["metadata"]["ownerReferences"][0]["kind"] == "StatefulSet"}
        for pod in listed:
            if pod in self.pods.values():
                self.step_node(pod)
            else:
                self.step_job(pod)
        # Helm deletes an earlier job of the same name. Those of other names go on.
        for uid in self.jobs.keys() - {pod["metadata"]["uid"] for pod in listed if not is_stopping(pod)}:
            self.jobs[uid][0].close()

    def change(self, method: str, pod: Json, below: str, body: Json) -> None:
        """The pod may have gone, or have got a successor, since it was listed."""
        path = f"{self.path}/pods/{pod['metadata']['name']}{below}"
        status, answer = self.plane.send(method, path, body)
        if status >= 400 and status not in (404, 409):
            raise Failed(f"{method} {path}: {status} {answer.decode()}")

    def step_node(self, pod: Json) -> None:
        at, uid, now = ordinal(pod), pod["metadata"]["uid"], time.monotonic()
        self.born.setdefault(uid, now)
        if "nodeName" not in pod["spec"]:
            metadata = {"name": pod["metadata"]["name"], "uid": uid}
            self.change("POST", pod, "/binding", {"metadata": metadata, "target": {"kind": "Node", "name": ZONES[at]}})
        elif not is_stopping(pod):
            self.set_state(pod, self.fate(at, tag(pod)) if now > self.born[uid] + START_SECONDS else "starting")
        elif uid not in self.stopping_since:
            self.stopping_since[uid] = now
            self.stopped.append(at)
            if was_ready(pod) and "held" not in self.states.values() and (away := set(range(len(ZONES))) - {at, *self.serving()}):
                raise SecondPodStopped(f"pod {at} was stopped while the pods {sorted(away)} were away")
        elif now > self.stopping_since[uid] + STOP_SECONDS:
            self.change("DELETE", pod, "", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    def set_state(self, pod: Json, state: State) -> None:
        if self.states.get(pod["metadata"]["uid"]) == state:
            return
        self.states[pod["metadata"]["uid"]] = state
        container = {
            "name": "spandrel", "ready": state == "ready", "restartCount": 0, "image": "", "imageID": "",
            "state": {"waiting": {"reason": "CrashLoopBackOff"}} if state == "broken" else {"running": {}},
        }
        ready = {"type": "Ready", "status": str(state == "ready"), "lastTransitionTime": LONG_AGO}
        status: Json = {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}
        if state == "held":
            status |= {"podIP": HELD_ADDRESS, "podIPs": [{"ip": HELD_ADDRESS}]}
        self.change("PATCH", pod, "/status", {"status": status})

    def step_job(self, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        if uid not in self.jobs:
            life = self.stack.enter_context(contextlib.ExitStack())
            self.jobs[uid] = life, life.enter_context(background(self.turn, *self.command_of(pod)))
            self.change("PATCH", pod, "/status", {"status": {"phase": "Running"}})
        elif pod["status"]["phase"] == "Running" and (code := self.jobs[uid][1]()) is not None:
            ended = {"terminated": {"exitCode": code}}
            container = {"name": "rollout", "ready": False, "restartCount": 0, "image": "", "imageID": "", "state": ended}
            status = {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}
            self.change("PATCH", pod, "/status", {"status": status})

    def command_of(self, pod: Json) -> list[str]:
        """Writes the files that the pod would find, with a real token of its service account."""
        spec, files = pod["spec"], self.place / pod["metadata"]["uid"]
        files.mkdir()
        texts = self.plane.ask("GET", f"{self.path}/configmaps/{spec['volumes'][0]['configMap']['name']}")["data"]
        token = self.plane.ask("POST", f"{self.path}/serviceaccounts/{spec['serviceAccountName']}/token", {"spec": {}})
        for name, text in {**texts, "token": token["status"]["token"], "namespace": self.namespace}.items():
            (files / name).write_text(text)
        shutil.copy(self.plane.authority, files / "ca.crt")
        host, port = self.plane.address.split(":")
        variables = (f"ACCOUNT_DIR={files}", f"KUBERNETES_SERVICE_HOST={host}", f"KUBERNETES_SERVICE_PORT={port}")
        container = spec["containers"][0]
        words = [word.replace(container["volumeMounts"][0]["mountPath"], str(files)) for word in container["command"]]
        return ["env", "-i", f"PATH={os.environ['PATH']}", *variables, *words]
