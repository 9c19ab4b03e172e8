"""Runs etcd, Kubernetes' API server and its controllers on loopback. There is no scheduler and no kubelet."""

import contextlib
import http.client
import json
import pathlib
import secrets
import ssl
from collections.abc import Iterator
from dataclasses import dataclass

from nodes import HOST, Json, free_addresses

from .programs import background, from_conda, scratch, server, wait_until
from .turn import Failed, Turn

CONTROLLERS = "statefulset,job,disruption,serviceaccount,garbagecollector,resourcequota"
REQUEST_SECONDS = 60


@dataclass
class ControlPlane:
    address: str
    token: str
    authority: pathlib.Path
    kubeconfig: pathlib.Path

    def send(self, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        trust = ssl.create_default_context(cafile=self.authority)
        with contextlib.closing(http.client.HTTPSConnection(self.address, timeout=REQUEST_SECONDS, context=trust)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def ask(self, method: str, path: str, body: object = None) -> Json:
        status, answer = self.send(method, path, body)
        if status >= http.client.BAD_REQUEST:
            raise Failed(f"{method} {path}: {status} {answer.decode()}")
        return dict(json.loads(answer))

    def write_kubeconfig(self) -> None:
        cluster = {"server": f"https://{self.address}", "certificate-authority": str(self.authority)}
        self.kubeconfig.touch(mode=0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }))


@contextlib.contextmanager
def control_plane(turn: Turn) -> Iterator[ControlPlane]:
    etcd = from_conda(turn, "etcd", "etcd")
    api_server, manager = (from_conda(turn, f"kube-{name}", "kubernetes-server") for name in ("apiserver", "controller-manager"))
    turn.run(api_server, "--version")
    store, peer, address = free_addresses(3)
    with scratch() as place, contextlib.ExitStack() as stack:
        plane = ControlPlane(address, secrets.token_hex(16), place / "apiserver.crt", place / "kubeconfig")
        key, tokens = place / "accounts.key", place / "tokens.csv"
        turn.run("openssl", "genrsa", "-out", key, 2048)
        tokens.write_text(f"{plane.token},admin,1,system:masters\n")
        stack.enter_context(server(
            turn, store, etcd, f"--data-dir={place}/etcd", f"--initial-cluster=default=http://{peer}",
            f"--listen-client-urls=http://{store}", f"--advertise-client-urls=http://{store}",
            f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peer}",
        ))
        stack.enter_context(server(
            turn, address, api_server, f"--etcd-servers=http://{store}", f"--cert-dir={place}",
            f"--bind-address={HOST}", f"--advertise-address={HOST}", f"--secure-port={address.split(':')[1]}",
            "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
            f"--token-auth-file={tokens}", "--authorization-mode=RBAC", f"--service-account-issuer=https://{address}",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            # It gives pods the zone of their machine, and is on by default from 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        ))
        wait_until(turn, "the API server is ready", lambda: plane.authority.exists() and plane.send("GET", "/readyz")[0] == 200)
        plane.write_kubeconfig()
        stack.enter_context(background(
            turn, manager, f"--kubeconfig={plane.kubeconfig}", f"--controllers={CONTROLLERS}", "--secure-port=0",
            "--leader-elect=false", f"--flex-volume-plugin-dir={place}/plugins",
            # Without this gate the rolling update stops a second pod, which one check must notice.
            "--feature-gates=MaxUnavailableStatefulSet=false",
        ))
        yield plane
