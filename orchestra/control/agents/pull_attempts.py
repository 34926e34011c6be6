"""Chooses the nodes that are asked for an image when the caller has named none. It does no I/O."""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.control.home.nodes import away_nodes
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra.pb import images_v1_pb2 as pb

# The most nodes that are asked whether they have the image.
_SEARCHED_NODES_MAX: Final = 4


def plan_pull_attempts(request: pb.PullRequest, nodes: Sequence[core.Node]) -> list[pb.PullRequest]:
    """Returns the requests to try until one succeeds. Raises: BadRequest."""
    try:
        names = set(parse_reference(request.image).names_on_nodes())
    except FormatError as error:
        raise BadRequest(str(error)) from None
    away = away_nodes(nodes)

    def rank(node: core.Node) -> tuple[bool, bool, bool]:
        lacks_image = all(names.isdisjoint(each.names) for each in node.status.images)
        return node.metadata.name in away, lacks_image, bool(node.spec.taints)

    def attempt(node: core.Node, policy: str) -> pb.PullRequest:
        name = node.metadata.name
        secrets = () if name in away else request.secrets
        return pb.PullRequest(node=name, image=request.image, secrets=secrets, policy=policy)

    ready = sorted(filter(is_ready, nodes), key=rank)
    # A node's status lists only its largest images, so nodes that do not list this one are asked too.
    searches = [attempt(node, "Never") for node in ready[:_SEARCHED_NODES_MAX]]
    if request.policy == "Never":
        return searches
    # The image may exist for only one of the cluster's architectures.
    by_architecture: dict[str, core.Node] = {}
    for node in ready:
        by_architecture.setdefault(node.status.nodeInfo.architecture, node)
    pulls = [attempt(node, request.policy) for node in by_architecture.values()]
    return [*searches, *pulls] if request.policy == "IfNotPresent" else pulls
