"""Builds the manifests of the static pods in which a node runs HAProxy: the proxy and the relay.

The relay exists only if the agent is not root (see `relay.py`).
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.features.ingress.model.haproxy_program import HAProxyProgram, format_version
from orchestra.objects.pods.static_pods import FROM_FILE, HASH, PROXY_UID_PREFIX, RELAY, SOURCE, proxy_name
from orchestra.pb import core

CONTAINER: Final = "haproxy"
# The name of the in-memory volume with HAProxy's configuration and TLS keys.
STATE_VOLUME: Final = "state"
# The name of the volume for the bodies of buffered requests (see `haproxy/frontends/spool.py`).
_SPOOL_VOLUME: Final = "spool"
# The mount point, in both pods, of the Unix sockets between the relay and the proxy.
RELAY_SOCKETS_PATH: Final = "/run/relay"
VERSION_ANNOTATION: Final = "orchestra.dev/haproxy-version"
# The Unix user and group id of HAProxy. Linux distributions leave this id unused, so no account on the
# machine shares it with the proxy.
PROXY_USER_ID: Final = 65525
_DIGEST_CHARS: Final = 15
_GRACE_S: Final = 30
# The priority of the PriorityClass system-node-critical.
_NODE_CRITICAL: Final = 2_000_001_000


@dataclass(frozen=True)
class ProxyEnvironment:
    """The facts about a node that the pods' manifests depend on."""

    node: str
    # The HAProxy executable that the node uses, with its version.
    program: HAProxyProgram
    # The folders, besides the system's own, that the pods need in order to run the program.
    program_folders: tuple[str, ...]
    # Whether the pods can run as their dedicated user, PROXY_USER_ID. If not, they run as the agent's user.
    can_use_own_user: bool
    # Whether the node runs containers in Linux namespaces.
    is_isolated: bool
    # Whether the agent is root, and so can let the proxy listen on ports below 1024.
    is_root: bool
    # The node's folder with the Unix sockets between the relay and the proxy, or "" if there is no relay.
    sockets: str = ""


def manifest(name: str, command: Sequence[str], folder: str, environment: ProxyEnvironment) -> core.Pod:
    """Returns the manifest of the proxy's pod or of the relay's. Its uid has a digest of its content.

    `name` is "orchestra-proxy" or "orchestra-relay" (RELAY), and the pod is named NAME-NODE. `folder` is the
    path in the container at which STATE_VOLUME is mounted, and from which HAProxy reads its configuration.
    """
    pod = core.Pod()
    meta = pod.metadata
    spec = pod.spec
    meta.namespace = "kube-system"
    meta.name = proxy_name(name, environment.node)
    meta.generation = 1
    meta.labels["app.kubernetes.io/name"] = name
    meta.annotations[SOURCE] = FROM_FILE
    meta.annotations[VERSION_ANNOTATION] = format_version(environment.program.version)
    spec.nodeName = environment.node
    spec.os.name = "linux"
    spec.restartPolicy = "Always"
    has_relay = bool(environment.sockets)
    spec.hostNetwork = name == RELAY or not has_relay
    spec.dnsPolicy = "ClusterFirst"
    spec.priorityClassName = "system-node-critical"
    spec.priority = _NODE_CRITICAL
    spec.terminationGracePeriodSeconds = _GRACE_S
    spec.enableServiceLinks = spec.automountServiceAccountToken = False
    spec.tolerations.add(operator="Exists")
    container = spec.containers.add(name=CONTAINER, command=command, workingDir=folder)
    # On this signal HAProxy finishes its open requests before it exits.
    container.lifecycle.stopSignal = "SIGUSR1"
    # Without a CPU request, the proxy would get hardly any CPU time on a busy node.
    container.resources.requests["cpu"].string = "100m"
    _restrict(container.securityContext, environment)
    spec.volumes.add(name=STATE_VOLUME).volumeSource.emptyDir.medium = "Memory"
    container.volumeMounts.add(name=STATE_VOLUME, mountPath=folder)
    if name != RELAY:
        # This volume is on the disk. HAProxy finds it by the variable VOLUME_SPOOL, which the agent sets.
        spec.volumes.add(name=_SPOOL_VOLUME).volumeSource.emptyDir.SetInParent()
        container.volumeMounts.add(name=_SPOOL_VOLUME, mountPath=f"{folder}-{_SPOOL_VOLUME}")
    program_volumes = [
        (f"program-{number}", path, path) for number, path in enumerate(environment.program_folders)
    ]
    for volume, path, target in (*program_volumes, ("sockets", environment.sockets, RELAY_SOCKETS_PATH)):
        if path and environment.is_isolated:
            spec.volumes.add(name=volume).volumeSource.hostPath.path = path
            container.volumeMounts.add(name=volume, mountPath=target, readOnly=target != RELAY_SOCKETS_PATH)
    digest = hashlib.md5(pod.SerializeToString(deterministic=True), usedforsecurity=False).hexdigest()
    meta.uid = meta.annotations[HASH] = PROXY_UID_PREFIX + digest[:_DIGEST_CHARS]
    return pod


def with_unique_uid(pod: core.Pod, suffix: str) -> core.Pod:
    """Returns a copy whose uid ends with `suffix`, which the caller chooses at random.

    Two pods with the same manifest would otherwise have the same uid. The agent, while still cleaning up
    after the old pod, could then remove the new one.
    """
    copy = core.Pod(metadata=pod.metadata, spec=pod.spec)
    copy.metadata.uid = copy.metadata.annotations[HASH] = pod.metadata.uid + suffix
    return copy


def version_of(pod: core.Pod) -> tuple[int, int]:
    """Returns the version of HAProxy that a pod was made for."""
    major, minor = pod.metadata.annotations[VERSION_ANNOTATION].split(".")
    return int(major), int(minor)


def _restrict(security: core.SecurityContext, environment: ProxyEnvironment) -> None:
    security.allowPrivilegeEscalation = False
    security.seccompProfile.type = "RuntimeDefault"
    security.capabilities.drop.append("ALL")
    if environment.is_root:
        security.capabilities.add.append("NET_BIND_SERVICE")
    if environment.can_use_own_user:
        security.runAsUser = security.runAsGroup = PROXY_USER_ID
    if environment.is_isolated:
        security.readOnlyRootFilesystem = True
