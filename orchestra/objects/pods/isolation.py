"""Which features of its node's runtime a pod needs.

Checked by the scheduler before it places a pod, and by the agent, for pods that are bound without the
scheduler.
"""

from collections.abc import Iterator

from orchestra.objects.pods.network import is_network_sysctl
from orchestra.objects.pods.restrictions import has_own_users
from orchestra.pb import core

RUNTIME_LABEL = "orchestra.dev/runtime"
# Set on nodes whose agent does not run as root: its user, which containers can run as.
USER_LABEL = "orchestra.dev/user"
# Set on such a node if the user has subordinate ids: containers can run as any user below this number.
IDS_LABEL = "orchestra.dev/user-ids"
# Set on nodes that can give a pod a user namespace, and how `needs` names that.
USER_NAMESPACES_LABEL = "orchestra.dev/user-namespaces"
OWN_USERS = "a user namespace for hostUsers: false"
NAMESPACES = "namespaces"
# The annotation that gives all containers devices of the node; with ".NAME", one container.
DEVICES = "orchestra.dev/devices"
# The annotation that asks for the node's files as they change, with the value `live`.
NODE_FILES = "orchestra.dev/node-files"
# Masters give this annotation to a pod whose namespace enforces a level of Pod Security, and it stays.
CONFINED = "orchestra.dev/pod-security"


def is_confined(pod: core.Pod) -> bool:
    """Whether the pod's node has to keep its files and its network from the pod."""
    return CONFINED in pod.metadata.annotations


def why_own_network(pod: core.Pod) -> str:
    """What keeps a pod from sharing the network of a node that has no pod network; "" if nothing does."""
    if is_confined(pod) and not pod.spec.hostNetwork:
        return "Pod Security"
    sysctls = pod.spec.securityContext.sysctls
    return "net.* sysctls" if sysctls and any(is_network_sysctl(each.name) for each in sysctls) else ""


def needs(pod: core.Pod) -> tuple[str, ...]:
    """The pod's fields that need Linux namespaces, and `user ID` for each user that a container runs as."""
    found = {*_needs(pod.spec), *["the isolation of Pod Security"] * is_confined(pod)}
    return tuple(sorted(found)) if found else ()


def _needs(spec: core.PodSpec) -> Iterator[str]:
    shared = spec.securityContext
    if spec.shareProcessNamespace:
        yield "shareProcessNamespace"
    if has_own_users(spec):
        yield OWN_USERS
    if shared.sysctls:
        yield "sysctls"
    for container in spec.initContainers[:] + spec.containers[:]:
        if not container.HasField("securityContext") and not shared.HasField("runAsUser"):
            continue
        own = container.securityContext
        if own.privileged:
            yield "privileged"
        if own.readOnlyRootFilesystem:
            yield "readOnlyRootFilesystem"
        for context in (own, shared):
            if context.HasField("runAsUser"):
                yield f"user {context.runAsUser}"
                break


def unmet(needed: tuple[str, ...], runtime: str, user: str, ids: str = "") -> str:
    """The first need that a node does not meet, or "".

    runtime, user, ids: the values of the node's labels, or "". A node without a runtime label is taken to
    support all.
    """
    for need in needed:
        if need.startswith("user "):
            is_in_range = ids.isdecimal() and int(need[5:]) < int(ids)
            if user and need != f"user {user}" and not is_in_range:
                return f"runAsUser {need[5:]}"
        elif (runtime and runtime != NAMESPACES) or (need == "privileged" and user):
            return need
    return ""
