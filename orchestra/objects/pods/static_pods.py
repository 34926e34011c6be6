"""Static pods, which a node runs from files on its disk, and the mirror pods that show them in the API.

The file is the source of truth: deleting a mirror pod does not stop the static pod, and the mirror is created
again. The agent also runs the proxy as static pods, which have no file.
Source: Kubernetes, "Create static Pods"; pkg/kubelet/types.
"""

from typing import Final

from orchestra.pb import core

# The annotations of a static pod: the hash of its manifest, and its source. The source is always FROM_FILE,
# even for the proxy's pods.
HASH: Final = "kubernetes.io/config.hash"
SOURCE: Final = "kubernetes.io/config.source"
FROM_FILE: Final = "file"
# The annotation that marks a mirror pod. Its value is the static pod's hash.
MIRROR: Final = "kubernetes.io/config.mirror"
# The Node condition that exists while a static pod runs without a mirror pod. Its message says why.
STATIC_PODS_HIDDEN: Final = "StaticPodsHidden"
# The UID prefix of the ingress proxy's pods. No pod from the API or from a file has such a UID.
PROXY_UID_PREFIX: Final = "proxy"
# The name prefixes of the proxy's pods. The PROXY pod runs the proxy. If the agent does not run as root, one
# process cannot both listen on the host's ports and reach the pods, which are in another network namespace.
# Such a node also has a RELAY pod, which listens on those ports and forwards the connections to the proxy.
PROXY = "orchestra-proxy"
RELAY = "orchestra-relay"
_NAME_MAX: Final = 253


def is_static(pod: core.Pod) -> bool:
    """Whether this is a static pod itself, not its mirror."""
    annotations = pod.metadata.annotations
    return annotations.get(SOURCE) == FROM_FILE and MIRROR not in annotations


def is_ingress_proxy(pod: core.Pod) -> bool:
    """Whether this is one of the static pods of a node's ingress proxy, and not its mirror."""
    return pod.metadata.uid.startswith(PROXY_UID_PREFIX)


def proxy_name(prefix: str, node: str) -> str:
    """Returns the name of one of a node's proxy pods. `prefix` is PROXY or RELAY."""
    return f"{prefix}-{node}"[:_NAME_MAX].rstrip(".-")


def mirrored_hash(pod: core.Pod) -> str:
    """Returns the static pod's hash if this is a mirror pod, and "" for any other pod."""
    return pod.metadata.annotations.get(MIRROR, "")


def mirror_of(pod: core.Pod) -> core.Pod:
    """Builds the mirror pod for a static pod."""
    mirror = core.Pod(metadata=pod.metadata, spec=pod.spec)
    mirror.metadata.uid = mirror.metadata.resourceVersion = ""
    mirror.metadata.annotations[MIRROR] = pod.metadata.annotations[HASH]
    return mirror
