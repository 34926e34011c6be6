"""The manifests of the static pods in which a node runs HAProxy. Pure."""

import hashlib
from collections.abc import Sequence
from typing import Final

from orchestra.base.records import dataclass
from orchestra.base.system.haproxy import HAProxyProgram as Program
from orchestra.objects.pods.static_pods import FROM_FILE, HASH, PROXY_UID, RELAY, SOURCE, proxy_name
from orchestra.pb import core

CONTAINER: Final = "haproxy"
STATE: Final = "state"
# Where both pods have the sockets between them.
SOCKETS: Final = "/run/relay"
VERSION: Final = "orchestra.dev/haproxy-version"
# No distribution gives this id to an account, so the proxy shares no files or processes with one.
USER: Final = 65525
_DIGEST_CHARS: Final = 15
_GRACE_S: Final = 30
_NODE_CRITICAL: Final = 2_000_001_000


@dataclass(frozen=True)
class Setting:
    """What the pods' manifests depend on."""

    node: str
    program: Program
    # The folders that the program needs beside the system's.
    shown: tuple[str, ...]
    # Whether the pods can run as USER, and whether they get namespaces.
    has_user: bool
    is_isolated: bool
    # Whether the agent is root, and so can let the proxy listen on ports below 1024.
    is_root: bool
    # The folder of the sockets between the relay and the proxy, or "" if there is no relay.
    sockets: str = ""


def manifest(name: str, command: Sequence[str], folder: str, setting: Setting) -> core.Pod:
    """Returns the pod PROXY or RELAY. `folder` is the state folder of its HAProxy."""
    pod = core.Pod()
    meta = pod.metadata
    spec = pod.spec
    meta.namespace, meta.name = "kube-system", proxy_name(name, setting.node)
    meta.generation = 1
    meta.labels["app.kubernetes.io/name"] = name
    meta.annotations[SOURCE], meta.annotations[VERSION] = FROM_FILE, "{}.{}".format(*setting.program.version)
    spec.nodeName = setting.node
    spec.os.name = "linux"
    spec.restartPolicy = "Always"
    spec.hostNetwork = name == RELAY or not setting.sockets
    spec.dnsPolicy = "ClusterFirst"
    spec.priorityClassName = "system-node-critical"
    spec.priority = _NODE_CRITICAL
    spec.terminationGracePeriodSeconds = _GRACE_S
    spec.enableServiceLinks = spec.automountServiceAccountToken = False
    spec.tolerations.add(operator="Exists")
    container = spec.containers.add(name=CONTAINER, command=command, workingDir=folder)
    container.lifecycle.stopSignal = "SIGUSR1"
    # Without a request it would get hardly any time on a busy node.
    container.resources.requests["cpu"].string = "100m"
    _restrict(container.securityContext, setting)
    spec.volumes.add(name=STATE).volumeSource.emptyDir.medium = "Memory"
    container.volumeMounts.add(name=STATE, mountPath=folder)
    shown = [(f"program-{number}", path, path) for number, path in enumerate(setting.shown)]
    for volume, path, target in (*shown, ("sockets", setting.sockets, SOCKETS)):
        if path and setting.is_isolated:
            spec.volumes.add(name=volume).volumeSource.hostPath.path = path
            container.volumeMounts.add(name=volume, mountPath=target, readOnly=target != SOCKETS)
    digest = hashlib.md5(pod.SerializeToString(deterministic=True), usedforsecurity=False).hexdigest()
    meta.uid = meta.annotations[HASH] = PROXY_UID + digest[:_DIGEST_CHARS]
    return pod


def instance(pod: core.Pod, suffix: str) -> core.Pod:
    """Returns a manifest with a uid of its own, so that nothing late of an earlier pod is taken for its."""
    found = core.Pod(metadata=pod.metadata, spec=pod.spec)
    found.metadata.uid = found.metadata.annotations[HASH] = pod.metadata.uid + suffix
    return found


def version_of(pod: core.Pod) -> tuple[int, int]:
    """Returns the version of HAProxy that a pod was made for."""
    major, minor = pod.metadata.annotations[VERSION].split(".")
    return int(major), int(minor)


def _restrict(security: core.SecurityContext, setting: Setting) -> None:
    security.allowPrivilegeEscalation = False
    security.seccompProfile.type = "RuntimeDefault"
    security.capabilities.drop.append("ALL")
    if setting.is_root:
        security.capabilities.add.append("NET_BIND_SERVICE")
    if setting.has_user:
        security.runAsUser = security.runAsGroup = USER
    if setting.is_isolated:
        security.readOnlyRootFilesystem = True
