"""Says what the nodes of a local cluster cannot do for their pods, and what follows for applications."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.base.system import rootless
from orchestra.client.waiting.watches import follow
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.isolation import IDS_LABEL, USER_LABEL
from orchestra.objects.pods.network import NO_RANGE, NOT_ROOT, POD_NETWORK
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
_ONE_USER: Final = (
    "containers have only one user, so most public images, such as nginx and redis, fail.\n"
    "  The cause is that {}."
)
_BRING_NFT: Final = "`orchestra up --fix` installs nft"


def shortcomings(nodes: Iterable[core.Node], why_no_ids: str = "") -> list[str]:
    """Returns a warning for each thing that nodes lack. Nodes that lack the same share one.

    `why_no_ids` says why an ordinary user has no subordinate ids on this machine, if that is known.
    """
    return list(dict.fromkeys(text for node in nodes for text in _of_node(node, why_no_ids)))


def _of_node(node: core.Node, why_no_ids: str) -> Iterator[str]:
    is_user = USER_LABEL in node.metadata.labels
    if is_user and IDS_LABEL not in node.metadata.labels:
        yield _ONE_USER.format(why_no_ids or "the agents are not root, and cannot use the ids of /etc/subuid")
    for each in node.status.conditions:
        if each.type in _CONSEQUENCES and each.status != "True":
            follows = _CONSEQUENCES[each.type] * (each.type != POD_NETWORK or each.reason == "HostNetwork")
            message = each.message.removesuffix(f": {why_no_ids}")
            sentences = (message, follows, _BRING_NFT * ("nft is missing" in message and not is_user))
            yield "\n  ".join(f"{sentence}." for sentence in sentences if sentence)


def _is_pending(node: core.Node, condition: core.NodeCondition, data_dir: Path | None) -> bool:
    """Whether a node has yet to try. In a used data directory it has the last run's condition until then."""
    said = condition.message
    if condition.type == POD_NETWORK and USER_LABEL in node.metadata.labels and NO_RANGE not in said:
        if data_dir is not None and f"images {rootless.OLDER_THAN_IDS}" in said:
            from orchestra_agent.images.layout import Layout

            return not Layout(data_dir / node.metadata.name / "images").has_unmarked_images
        return said.endswith(NOT_ROOT) or rootless.is_mended(said)
    return NO_RANGE in said


async def find_shortcomings(client: "Client", data_dir: Path | None = None) -> list[str]:
    """Returns `shortcomings` once each node has tried to make its pod network. Bound: 10 s.

    `data_dir` is the cluster's, with a folder for each agent.
    """

    def have_tried(nodes: Mapping[str, core.Node]) -> bool:
        return not any(
            _is_pending(node, each, data_dir) for node in nodes.values() for each in node.status.conditions
        )

    # A node that still has no range is named in the result.
    with contextlib.suppress(TimeoutError):
        await follow(client, NODE, "", have_tried, _DECIDED_SECONDS)
    why_no_ids = rootless.why_no_ids() or rootless.why_no_namespaces()
    return shortcomings((await client.list(NODE)).items, why_no_ids)
