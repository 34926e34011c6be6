"""What nodes and the holders of join tokens may do. No role is needed for it, and none takes it away.

Source: Kubernetes, "Using Node Authorization". Agents write only through their session, which checks each
report, so the API gives a node nothing to write but its own status and that of its pods.
"""

from collections.abc import Callable
from typing import Final

from orchestra.security.auth.model import ORCHESTRA_GROUP, READ_VERBS, Attributes, User

AGENT_JOINERS: Final = "system:bootstrappers:agents"
MASTER_JOINERS: Final = "system:bootstrappers:masters"

JOIN_AGENT: Final = Attributes("join", ORCHESTRA_GROUP, "agents")
JOIN_MASTER: Final = Attributes("join", ORCHESTRA_GROUP, "members")
# With a name: to speak for that node.
CONNECT_AGENT: Final = Attributes("connect", ORCHESTRA_GROUP, "agents")
CONNECT_PEER: Final = Attributes("connect", ORCHESTRA_GROUP, "members")

# Every node routes connections for every Service.
_SHARED: Final = (("", "services"), ("", "endpoints"), ("discovery.k8s.io", "endpointslices"))
_BOUND: Final = ("pods", "secrets", "configmaps")


def image_right(verb: str, repository: str = "") -> Attributes:
    """A right in the masters' registry: get pulls, create pushes."""
    return Attributes(verb, ORCHESTRA_GROUP, "images", name=repository)


def allows_machine(user: User, asked: Attributes, is_bound: Callable[[str, Attributes], bool]) -> bool:
    """Whether a node, or the holder of a join token, may do what is asked.

    `is_bound` says whether the object is a pod of that node, or a Secret or ConfigMap of such a pod.
    """
    node = user.node
    if not node:
        return (asked[:3] == JOIN_AGENT[:3] and AGENT_JOINERS in user.groups) or (
            asked[:3] == JOIN_MASTER[:3] and MASTER_JOINERS in user.groups
        )
    if asked[:3] == CONNECT_AGENT[:3]:
        return asked.name in ("", node)
    if asked[:3] == image_right("get")[:3]:
        return True
    reads = asked.verb in READ_VERBS and asked.subresource in ("", "status")
    if (asked.group, asked.resource) in _SHARED:
        return reads
    writes_status = asked.verb in ("update", "patch") and asked.subresource == "status"
    if asked.group or not (reads or (writes_status and asked.resource in ("nodes", "pods"))):
        return False
    if asked.resource == "nodes":
        return asked.name == node
    if asked.resource == "pods" and asked.node == node:
        return True
    return asked.resource in _BOUND and bool(asked.name) and is_bound(node, asked)
