"""Admission of a pod by the node: the system, isolation, profiles and sysctls that this node can provide."""

from orchestra.objects.pods.isolation import (
    USER_NAMESPACE_REQUIREMENT,
    first_unmet_requirement,
    is_confined,
    runtime_requirements,
)
from orchestra.objects.pods.network import is_network_sysctl
from orchestra.objects.pods.restrictions import has_user_namespace, needs_apparmor
from orchestra.pb import core
from orchestra_agent.runtime.contract import UnsupportedFeatures

_LACKS_ALL = UnsupportedFeatures()
# Namespaced, and harmless to other pods. Source: Kubernetes, "Safe and Unsafe Sysctls".
_SAFE = (
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
)


def refusal(
    pod: core.Pod,
    runtime: str,
    user: int,
    *,
    own_network: bool = False,
    lacks: UnsupportedFeatures = _LACKS_ALL,
    ids: int = 0,
) -> tuple[str, str] | None:
    """Why the pod cannot run here (reason, message), or None.

    runtime: the node's isolation, `namespaces` or `host`. user: the agent's user id.
    own_network: the pod gets a network namespace. ids: how many ids an ordinary user's agent has.
    """
    if pod.spec.os.name not in ("", "linux"):
        return "PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"
    containers = (*pod.spec.initContainers, *pod.spec.containers)
    if lacks.apparmor and any(needs_apparmor(pod, each) for each in containers):
        return "AppArmor", f"Cannot enforce AppArmor: {lacks.apparmor}"
    if lacks.user_namespaces and has_user_namespace(pod.spec):
        return "NodeIsolation", f"cannot make {USER_NAMESPACE_REQUIREMENT}: {lacks.user_namespaces}"
    missing = first_unmet_requirement(runtime_requirements(pod), runtime, str(user) if user else "", str(ids))
    if missing:
        why = "has no namespaces" if runtime == "host" else "runs as an ordinary user"
        return "NodeIsolation", f"this node's agent {why}: it cannot provide {missing}"
    if is_confined(pod) and not own_network and not pod.spec.hostNetwork:
        return "NodeIsolation", "this node has no pod network, and Pod Security forbids sharing the node's"
    for sysctl in pod.spec.securityContext.sysctls:
        name = sysctl.name.replace("/", ".")
        is_network = is_network_sysctl(name)
        if is_network and not own_network:
            return "SysctlForbidden", f'forbidden sysctl: "{name}": the pod shares the node\'s network'
        if name not in _SAFE:
            return "SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted'
        if pod.spec.hostIPC and not is_network:
            return "SysctlForbidden", f'forbidden sysctl: "{name}" not allowed with host ipc enabled'
    return None
