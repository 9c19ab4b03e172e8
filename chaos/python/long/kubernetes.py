"""The part that installs, upgrades and rolls back the Helm chart. A check fails as soon as a second pod is stopped."""

import contextlib
import pathlib
import secrets
from collections.abc import Callable

from .control_plane import ControlPlane, control_plane
from .kubelet import ZONES, Kubelet, SecondPodStopped
from .programs import background, from_conda, from_debian, require, scratch, wait_until
from .turn import Failed, Turn

CHART = "docs/deploy"
# The commit of the last release, whose nodes speak another protocol.
RELEASED = "c80ecb8a"
ZONE_LABEL = "topology.kubernetes.io/zone"


class Release:
    """A release in a namespace of its own, which enforces the strictest security standard."""

    def __init__(self, turn: Turn, plane: ControlPlane, place: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.turn, self.plane, self.place, self.stack = turn, plane, place, stack
        namespace = f"test-{secrets.token_hex(4)}"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        plane.ask("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
        self.kubelet = Kubelet(turn, plane, namespace, place, stack)
        helm = from_conda(turn, "helm", "kubernetes-helm")
        self.program = (helm, f"--kubeconfig={plane.kubeconfig}", f"--namespace={namespace}")

    def until(self, claim: str, holds: Callable[[], bool]) -> None:
        def step() -> bool:
            self.kubelet.step()
            return holds()

        wait_until(self.turn, claim, step)

    def start(self, *words: object) -> Callable[[], int | None]:
        homes = {f"HELM_{kind}_HOME": str(self.place) for kind in ("CACHE", "CONFIG", "DATA")}
        return self.stack.enter_context(background(self.turn, *self.program, *words, **homes))

    def finish(self, exit_code: Callable[[], int | None], expected: int = 0) -> None:
        self.until("Helm ends", lambda: exit_code() is not None)
        self.kubelet.step()
        require(exit_code() == expected, f"Helm ends with {expected} (its log is in {self.turn.directory})")

    def helm(self, *words: object, expected: int = 0) -> None:
        self.finish(self.start(*words), expected)

    def install(self, *flags: str, chart: object = CHART) -> None:
        self.helm("install", "spandrel", chart, "--set=image.tag=old,resources.limits.cpu=2", *flags)
        self.until("all pods are ready", lambda: len(self.kubelet.serving()) == len(ZONES))

    def evict(self, at: int) -> bool:
        """As a drain does it."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"spandrel-{at}"}}
        return self.plane.send("POST", f"{self.kubelet.path}/pods/spandrel-{at}/eviction", eviction)[0] == 201

    def lose_pod_0(self) -> None:
        self.kubelet.fate = lambda at, _: "broken" if at == 0 else "ready"
        self.until("pod 0 is evicted", lambda: self.evict(0))
        self.until("pod 0 is back, and broken", lambda: "broken" in self.kubelet.states.values() and self.kubelet.stopped == [0])

    def failures_of_jobs(self) -> set[str]:
        jobs = self.plane.ask("GET", f"/apis/batch/v1/namespaces/{self.kubelet.namespace}/jobs")["items"]
        return {condition.get("reason") for job in jobs for condition in job["status"].get("conditions", [])}

    def expect(self, serving: dict[int, str], stopped: list[int]) -> None:
        found = self.kubelet.serving(), self.kubelet.stopped
        require(found == (serving, stopped), f"{serving} serve after {stopped} were stopped: it is {found}")


UPGRADE = ("upgrade", "spandrel", CHART, "--reuse-values")
TO_NEW = (*UPGRADE, "--set=image.tag=new")
ROLLBACK = ("rollback", "spandrel", "1")
# Enough for the job to replace a pod. Helm then gives up, and the job goes on.
SOON = "--timeout=15s"
ALL_OLD, ALL_NEW = (dict.fromkeys(range(len(ZONES)), tag) for tag in ("old", "new"))


def upgrade_and_rollback_with_zones_under_a_quota(release: Release) -> None:
    hard = {f"{bound}.{name}": most for bound in ("requests", "limits") for name, most in (("cpu", "16"), ("memory", "16Gi"))}
    release.plane.ask("POST", f"{release.kubelet.path}/resourcequotas", {"metadata": {"name": "all"}, "spec": {"hard": hard}})
    release.install("--set=zones=true")
    for at, pod in release.kubelet.pods.items():
        source = next(one["valueFrom"] for one in pod["spec"]["containers"][0]["env"] if one["name"] == "SPANDREL_ZONE")
        label = source["fieldRef"]["fieldPath"].split("'")[1]
        require(pod["metadata"]["labels"].get(label) == ZONES[at], f"pod {at} learns the zone of its machine")
    release.helm(*TO_NEW, "--wait")
    release.expect(ALL_NEW, [2, 1, 0])
    release.helm(*ROLLBACK, "--wait")
    release.expect(ALL_OLD, [2, 1, 0] * 2)


def upgrade_while_pod_0_is_evicted(release: Release) -> None:
    release.install()
    release.lose_pod_0()
    # A change that restarts no pod does not wait.
    release.helm(*UPGRADE, "--set=networkPolicy.enabled=false")
    release.helm(*TO_NEW, SOON, expected=1)
    release.expect({1: "old", 2: "old"}, [0, 0])
    release.kubelet.fate = lambda _at, _tag: "ready"
    release.until("the job goes on without Helm", lambda: release.kubelet.serving() == ALL_NEW)


def pod_0_fails_during_an_upgrade(release: Release) -> None:
    release.install()
    release.kubelet.fate = lambda at, tag: "broken" if (at, tag) == (0, "old") and release.kubelet.stopped else "ready"
    release.helm(*TO_NEW)
    release.expect(ALL_NEW, [2, 0, 1])


def rollback_while_pod_1_restarts(release: Release) -> None:
    release.install()
    release.kubelet.fate = lambda at, tag: "starting" if (at, tag) == (1, "new") else "ready"
    release.start(*TO_NEW)
    release.until("pod 1 restarts", lambda: release.kubelet.stopped == [2, 1] and len(release.kubelet.states) == 5)
    require(not release.evict(0), "a drain waits for the upgrade")
    release.helm(*ROLLBACK)
    release.expect(ALL_OLD, [2, 1, 1, 2])


def rollback_while_the_newest_pod_crashes(release: Release) -> None:
    release.install()
    release.kubelet.fate = lambda _, tag: "broken" if tag == "new" else "ready"
    release.helm(*TO_NEW, SOON, expected=1)
    release.helm(*ROLLBACK)
    release.expect(ALL_OLD, [2, 2])
    # This rollback waits, and may give up at the crashing pod before its hook. The job of the upgrade then does the work.
    release.helm(*TO_NEW, SOON, "--rollback-on-failure", expected=1)
    release.until("all pods serve again", lambda: release.kubelet.serving() == ALL_OLD)
    release.expect(ALL_OLD, [2] * 4)


def rollback_after_all_pods_have_failed(release: Release) -> None:
    release.install()
    release.helm(*TO_NEW)
    # No node is ready until a majority runs the old version.
    kubelet = release.kubelet
    kubelet.fate = lambda _, tag: "ready" if tag == "old" and len(kubelet.stopped) >= 5 else "starting"
    release.until("no pod is ready", lambda: not kubelet.serving())
    release.helm(*ROLLBACK)
    require(kubelet.serving() == ALL_OLD, "all pods serve again")


def upgrade_without_the_job(release: Release) -> None:
    release.install()
    release.helm(*TO_NEW, "--no-hooks")
    release.helm(*TO_NEW, "--set=rollout=manual")
    release.until("pod 1 is evicted", lambda: release.evict(1))
    release.until("pod 1 is replaced", lambda: release.kubelet.serving().get(1) == "new")
    release.expect({**ALL_OLD, 1: "new"}, [1])


def a_refused_setting_fails_helm(release: Release) -> None:
    release.kubelet.judge_settings(lambda files: "applied" if files["retention"] == "9d" else "refused: retention")
    release.install("--set=settings.retention=9d")
    release.helm(*UPGRADE, "--set=settings.retention=8d", expected=1)
    require("PodFailurePolicy" in release.failures_of_jobs(), "the job fails at its first try")
    release.helm(*ROLLBACK)
    release.expect(ALL_OLD, [])


def the_job_ends_at_its_deadline(release: Release) -> None:
    release.install()
    release.kubelet.fate = lambda _, tag: "broken" if tag == "new" else "ready"
    release.helm(*TO_NEW, "--set=rolloutSeconds=10", expected=1)
    require("DeadlineExceeded" in release.failures_of_jobs(), "the job gives up")
    release.expect({0: "old", 1: "old"}, [2])


def upgrade_from_the_released_chart(release: Release) -> None:
    archive = release.place / "released.tar"
    release.turn.run("git", "archive", f"--output={archive}", RELEASED, CHART)
    release.turn.run("tar", "--extract", f"--file={archive}", f"--directory={release.place}")
    # As Helm 3 does it, and then as Helm 4 does.
    for is_server_side in ("false", "true"):
        with contextlib.ExitStack() as stack:
            to_another_protocol(Release(release.turn, release.plane, release.place, stack), f"--server-side={is_server_side}")


def to_another_protocol(release: Release, flag: str) -> None:
    release.install(flag, chart=release.place / CHART)
    release.kubelet.change_protocol("new")
    # An image that does not start stops no further pod.
    held = release.kubelet.fate
    release.kubelet.fate = lambda at, tag: "broken" if tag == "typo" else held(at, tag) if tag == "new" else "ready"
    release.helm(*UPGRADE, "--set=image.tag=typo", SOON, expected=1)
    release.expect({0: "old", 1: "old"}, [2])
    release.helm(*TO_NEW)
    require(release.kubelet.serving() == ALL_NEW, "all pods serve with the new image")
    require(sorted(release.kubelet.stopped) == [0, 1, 2, 2], f"each pod is replaced once: {release.kubelet.stopped}")


def the_rolling_update_of_kubernetes_is_caught(release: Release) -> None:
    """Shows that the other checks would notice a second pod."""
    release.install("--set=rollout=kubernetes")
    release.lose_pod_0()
    try:
        release.helm(*TO_NEW)
        release.until("pod 2 is stopped", lambda: 2 in release.kubelet.stopped)
    except SecondPodStopped:
        return
    raise Failed("the stop of a second pod went unnoticed")


CHECKS = {
    check.__name__.replace("_", " "): check
    for check in (
        upgrade_and_rollback_with_zones_under_a_quota, upgrade_while_pod_0_is_evicted, pod_0_fails_during_an_upgrade,
        rollback_while_pod_1_restarts, rollback_while_the_newest_pod_crashes, rollback_after_all_pods_have_failed,
        a_refused_setting_fails_helm, the_job_ends_at_its_deadline,
        upgrade_without_the_job, upgrade_from_the_released_chart, the_rolling_update_of_kubernetes_is_caught,
    )
}


def kubernetes(turn: Turn) -> None:
    """installs, upgrades and rolls back the chart against a real API server and controllers; needs Helm 4, curl and jq"""
    for program in ("curl", "jq"):
        from_debian(program)
    turn.run(from_conda(turn, "helm", "kubernetes-helm"), "version", "--short")
    with control_plane(turn) as plane:
        for zone in ZONES:
            plane.ask("POST", "/api/v1/nodes", {"metadata": {"name": zone, "labels": {ZONE_LABEL: zone}}})

        def check(name: str) -> None:
            with scratch() as place, contextlib.ExitStack() as stack:
                CHECKS[name](Release(turn, plane, place, stack))

        turn.check_each(list(CHECKS), check)
