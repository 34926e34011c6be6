"""Which features of its node's runtime a pod needs.

Checked by the scheduler before it places a pod, and by the agent, for pods that are bound without the
scheduler.
"""

from collections.abc import Iterator

from orchestra.pb import core

RUNTIME_LABEL = "orchestra.dev/runtime"
# Set on nodes whose agent does not run as root: the only user that containers can run as there.
USER_LABEL = "orchestra.dev/user"
NAMESPACES = "namespaces"
# The annotation that gives all containers devices of the node; with ".NAME", one container.
DEVICES = "orchestra.dev/devices"


def needs(pod: core.Pod) -> tuple[str, ...]:
    """The pod's fields that need Linux namespaces, and `user ID` for each user that a container runs as."""
    return tuple(sorted(set(_needs(pod.spec))))


def _needs(spec: core.PodSpec) -> Iterator[str]:
    shared = spec.securityContext
    if spec.shareProcessNamespace:
        yield "shareProcessNamespace"
    if shared.sysctls:
        yield "sysctls"
    for container in (*spec.initContainers, *spec.containers):
        own = container.securityContext
        if own.privileged:
            yield "privileged"
        if own.readOnlyRootFilesystem:
            yield "readOnlyRootFilesystem"
        for context in (own, shared):
            if context.HasField("runAsUser"):
                yield f"user {context.runAsUser}"
                break


def unmet(needed: tuple[str, ...], runtime: str, user: str) -> str:
    """The first need that a node does not meet, or "".

    runtime, user: the values of the node's labels, or "". A node without a runtime label is taken to support
    all.
    """
    for need in needed:
        if need.startswith("user "):
            if user and need != f"user {user}":
                return f"runAsUser {need[5:]}"
        elif (runtime and runtime != NAMESPACES) or (need == "privileged" and user):
            return need
    return ""
