"""Checks whether this node supports a pod's operating system, isolation, AppArmor profiles and sysctls.

Nodes differ in what they support. The agent may run as root or as an unprivileged ("ordinary") user, and its
containers may get Linux namespaces or be plain processes. On a node without a pod network, all pods use the
host's network, even if they do not set `hostNetwork`.
"""

from orchestra.objects.pods.isolation import (
    SAFE_SYSCTLS,
    USER_NAMESPACE_REQUIREMENT,
    first_unmet_requirement,
    is_confined,
    runtime_requirements,
)
from orchestra.objects.pods.network import is_network_sysctl
from orchestra.objects.pods.restrictions import has_user_namespace, needs_apparmor
from orchestra.pb import core
from orchestra_agent.runtime.contract import UnsupportedFeatures

# The default values of its fields mark every optional security feature as unsupported.
_NOTHING_SUPPORTED = UnsupportedFeatures()


def unsupported_pod_failure(
    pod: core.Pod,
    isolation: str,
    agent_uid: int,
    *,
    own_network: bool = False,
    unsupported: UnsupportedFeatures = _NOTHING_SUPPORTED,
    id_count: int = 0,
) -> tuple[str, str] | None:
    """Returns the reason and the message with which this node rejects the pod, or None if it can run here.

    isolation: `namespaces` if containers get Linux namespaces, or `host` if they are plain processes.
    own_network: whether the pod gets a network namespace.
    unsupported: for each security feature, why the node does not support it, or "".
    id_count: how many uids, counted from 0, an unprivileged agent can run containers as. These are the uids
        of the user namespace in which the agent runs. It is 0 for an agent without such a namespace.
    """
    if pod.spec.os.name not in ("", "linux"):
        return "PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"
    containers = (*pod.spec.initContainers, *pod.spec.containers)
    if unsupported.apparmor and any(needs_apparmor(pod, each) for each in containers):
        return "AppArmor", f"Cannot enforce AppArmor: {unsupported.apparmor}"
    if unsupported.user_namespaces and has_user_namespace(pod.spec):
        return "NodeIsolation", f"cannot make {USER_NAMESPACE_REQUIREMENT}: {unsupported.user_namespaces}"
    unprivileged_uid = str(agent_uid) if agent_uid else ""
    # The numbers are passed as strings because the scheduler takes them from node labels.
    missing = first_unmet_requirement(runtime_requirements(pod), isolation, unprivileged_uid, str(id_count))
    if missing:
        why = "has no namespaces" if isolation == "host" else "runs as an ordinary user"
        return "NodeIsolation", f"this node's agent {why}: it cannot provide {missing}"
    if is_confined(pod) and not own_network and not pod.spec.hostNetwork:
        return "NodeIsolation", "this node has no pod network, and Pod Security forbids sharing the node's"
    for sysctl in pod.spec.securityContext.sysctls:
        name = sysctl.name.replace("/", ".")
        is_network = is_network_sysctl(name)
        if is_network and not own_network:
            return "SysctlForbidden", f'forbidden sysctl: "{name}": the pod shares the node\'s network'
        if name not in SAFE_SYSCTLS:
            return "SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted'
        if pod.spec.hostIPC and not is_network:
            return "SysctlForbidden", f'forbidden sysctl: "{name}" not allowed with host ipc enabled'
    return None
