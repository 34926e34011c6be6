"""Says what the nodes of a local cluster cannot do for their pods, and what follows for applications."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from orchestra.client.waiting.watches import follow
from orchestra.objects.kinds import NODE, ApiObject
from orchestra.objects.pods.isolation import USER_LABEL
from orchestra.objects.pods.network import NO_RANGE, POD_NETWORK
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client

_DECIDED_SECONDS: Final = 10.0
# What follows when a condition of a node is not True.
_CONSEQUENCES: Final = {
    "PodsIsolated": (
        "Images are ignored but for pushed folders, volumes are not mounted, and pods see all files of "
        "this user"
    ),
    POD_NETWORK: "Cluster IPs and DNS do not work, and a program has to listen on $PORT or on a free port",
    "LimitsEnforced": "",
}
_NOT_ROOT: Final = (
    "the nodes do not run as root, so a container cannot change its user or a file's owner.\n"
    "  Most public images, such as nginx and redis, fail: run `orchestra up` as root for them."
)
_BRING_NFT: Final = "`orchestra up --fix` installs nft"


def shortcomings(nodes: Iterable[core.Node]) -> list[str]:
    """Returns a warning for each thing that nodes lack. Nodes that lack the same share one."""
    return list(dict.fromkeys(text for node in nodes for text in _of_node(node)))


def _of_node(node: core.Node) -> Iterator[str]:
    if USER_LABEL in node.metadata.labels:
        yield _NOT_ROOT
    for each in node.status.conditions:
        if each.type in _CONSEQUENCES and each.status != "True":
            follows = _CONSEQUENCES[each.type] * (each.type != POD_NETWORK or each.reason == "HostNetwork")
            sentences = (each.message, follows, _BRING_NFT * ("nft is missing" in each.message))
            yield "\n  ".join(f"{sentence}." for sentence in sentences if sentence)


async def find_shortcomings(client: "Client") -> list[str]:
    """Returns `shortcomings` once each node has tried to make its pod network. Bound: 10 s."""

    def have_tried(nodes: Mapping[str, ApiObject]) -> bool:
        return not any(NO_RANGE in each.message for node in nodes.values() for each in node.status.conditions)

    # A node that still has no range is named in the result.
    with contextlib.suppress(TimeoutError):
        await follow(client, NODE, "", have_tried, _DECIDED_SECONDS)
    return shortcomings((await client.list(NODE)).items)
