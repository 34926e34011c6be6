"""The manifests of the test pods, what their outcomes mean, and the report of a node's check."""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.hosts.node_check import probe
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.objects.volumes import LOCAL_CLASS
from orchestra.pb import core

NAME: Final = "orchestra-check"
NAMESPACE: Final = "kube-system"
_INSTANCE_LABEL: Final = "app.kubernetes.io/instance"
_PORT: Final = 8080
_NOBODY: Final = 65534
# What it means if one of these conditions of a Node is not True.
_CONSEQUENCES: Final = {
    "PodsIsolated": "it runs no images",
    POD_NETWORK: "it has no working pod network",
    "LimitsEnforced": "it does not enforce all limits of pods",
}
# The reasons of a waiting container that are no failure.
_STARTING: Final = ("", "ContainerCreating", "PodInitializing")

Manifest = dict[str, object]


class NodeReport(NamedTuple):
    """The result of `orchestra service check`. The fields' names are JSON keys that later releases read."""

    # What the node cannot do, each with its cause or its remedy.
    limitations: Sequence[str] = ()
    # The name of the test image, or "" if it has not run.
    image: str = ""
    # Whether a pod has reached a Service by its DNS name.
    has_services: bool = False


def lacking_conditions(node: core.Node) -> dict[str, str]:
    """Returns the limitations that a node reports itself, by the condition's type."""
    return {
        each.type: f"{_CONSEQUENCES[each.type]}: {each.message}"
        for each in node.status.conditions
        if each.type in _CONSEQUENCES and each.status != "True"
    }


def why_stuck(pod: core.Pod) -> str:
    """Returns why a test pod has failed or cannot start, or "" if it may still succeed."""
    for status in pod.status.containerStatuses:
        waiting = status.state.waiting
        ended = status.state.terminated
        if waiting.reason not in _STARTING:
            return waiting.message or waiting.reason
        if ended.exitCode:
            return ended.message.strip() or f"it has exited with code {ended.exitCode}"
    return pod.status.message or "it has failed" if pod.status.phase == "Failed" else ""


def probe_limitations(report: str) -> list[str] | None:
    """Returns the limitations in the probe's report, or None if the report is not complete."""
    *problems, last = report.splitlines() or [""]
    return [f"in a test pod, {each}" for each in problems] if last == probe.DONE else None


def _pod(metadata: Manifest, container: Manifest, volume: Manifest, **spec: object) -> Manifest:
    common = {
        "name": "check",
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": "volume", "mountPath": probe.VOLUME}],
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "tolerations": [{"operator": "Exists"}],
            "containers": [common | container],
            "volumes": [{"name": "volume", **volume}],
            **spec,
        },
    }


def _probe_pod(
    metadata: Manifest, image: str, steps: Sequence[str], volume: Manifest, **spec: object
) -> Manifest:
    """Returns a pod that runs the probe. Its container meets the Pod Security level `restricted`."""
    security = {
        "runAsUser": _NOBODY,
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    container: Manifest = {"image": image, "args": list(steps), "securityContext": security}
    # The probe repeats its queries itself.
    options = [{"name": "timeout", "value": "1"}, {"name": "attempts", "value": "1"}]
    return _pod(metadata, container, volume, dnsConfig={"options": options}, **spec)


def static_pod(name: str, image: str, folder: str, *, has_network: bool) -> Manifest:
    """Returns the static pod that reports to `folder`. Its Service is the API's, which every cluster has."""
    steps = ["connect=kubernetes.default.svc:443"] if has_network else []
    return _probe_pod({"name": name, "namespace": NAMESPACE}, image, steps, {"hostPath": {"path": folder}})


def static_pod_without_image(name: str, folder: str) -> Manifest:
    """Returns a static pod that needs neither images, mounts nor a pod network, and reports to `folder`."""
    container: Manifest = {
        "command": ["sh", "-c", f'echo {probe.DONE} >"$0/{probe.REPORT}"', folder],
        "volumeMounts": [{"name": "volume", "mountPath": folder}],
    }
    volume: Manifest = {"hostPath": {"path": folder}}
    return _pod({"name": name, "namespace": NAMESPACE}, container, volume, hostNetwork=True)


def _labels(node: str) -> Mapping[str, str]:
    # A node's name may be too long for a label.
    return {_INSTANCE_LABEL: f"{NAME}-{hashlib.sha256(node.encode()).hexdigest()[:12]}"}


def selector_of(node: str) -> str:
    """Returns the label selector of a node's `cluster_objects`, including those of interrupted runs."""
    return f"{_INSTANCE_LABEL}={_labels(node)[_INSTANCE_LABEL]}"


def cluster_objects(name: str, node: str, report: NodeReport) -> Iterator[Manifest]:
    """Yields a pod with a persistent volume, which connects to itself through a Service of its own."""
    labels = {**_labels(node), "app.kubernetes.io/name": name}
    metadata: Manifest = {"name": name, "namespace": NAMESPACE, "labels": labels}
    claim = {
        "storageClassName": LOCAL_CLASS,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Mi"}},
    }
    yield {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim}
    steps = []
    if report.has_services:
        service = {"selector": labels, "ports": [{"port": _PORT}], "publishNotReadyAddresses": True}
        yield {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service}
        steps = [f"listen={_PORT}", f"connect={name}.{NAMESPACE}.svc:{_PORT}"]
    volume: Manifest = {"persistentVolumeClaim": {"claimName": name}}
    yield _probe_pod(metadata, report.image, steps, volume, nodeName=node)
