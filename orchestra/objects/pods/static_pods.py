"""Static pods, which an agent runs from files on its node, and the mirror pods that show them in the API.

The file decides: deleting a mirror does not stop the pod, and the agent creates the mirror again.
Source: Kubernetes, "Create static Pods"; pkg/kubelet/types.
"""

from typing import Final

from orchestra.pb import core

HASH: Final = "kubernetes.io/config.hash"
SOURCE: Final = "kubernetes.io/config.source"
MIRROR: Final = "kubernetes.io/config.mirror"
FROM_FILE: Final = "file"
# How the uid of a pod begins that an agent makes for its proxy. No uid of the API or of a file begins so.
PROXY_UID: Final = "proxy"
# How the names of those pods begin. Only an ordinary user's node with a pod network has the second.
PROXY = "orchestra-proxy"
RELAY = "orchestra-relay"
_NAME_MAX: Final = 253


def is_static(pod: core.Pod) -> bool:
    """Whether this is a static pod itself, not its mirror."""
    annotations = pod.metadata.annotations
    return annotations.get(SOURCE) == FROM_FILE and MIRROR not in annotations


def is_proxy(pod: core.Pod) -> bool:
    """Whether this is a static pod that an agent has made for its node's proxy, not its mirror."""
    return pod.metadata.uid.startswith(PROXY_UID)


def proxy_name(kind: str, node: str) -> str:
    """The name of a node's pod PROXY or RELAY."""
    return f"{kind}-{node}"[:_NAME_MAX].rstrip(".-")


def mirrored(pod: core.Pod) -> str:
    """For a mirror, the hash of its static pod; "" for any other pod."""
    return pod.metadata.annotations.get(MIRROR, "")


def mirror_of(pod: core.Pod) -> core.Pod:
    """The mirror to create for a static pod."""
    mirror = core.Pod(metadata=pod.metadata, spec=pod.spec)
    mirror.metadata.uid = mirror.metadata.resourceVersion = ""
    mirror.metadata.annotations[MIRROR] = pod.metadata.annotations[HASH]
    return mirror
