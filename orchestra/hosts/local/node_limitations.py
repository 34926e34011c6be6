"""The warnings of `orchestra up` about features that its nodes cannot provide on this machine.

Without root, nodes may lack container isolation, a pod network or resource limits, which they report in their
conditions and labels. This module turns those into warnings that explain the consequences for applications.

"Ids" are the user's subordinate uids and gids, without which a rootless container can run as only one user.
"""

import contextlib
import os
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.base.system import rootless
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.isolation import (
    IDS_LABEL,
    NAMESPACES_DENIED,
    NO_IMAGES_LABEL,
    PODS_ISOLATED,
    USER_LABEL,
)
from orchestra.objects.pods.network import NO_RANGE, POD_NETWORK, nodes_sharing_ports
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client

# How long to wait for the nodes to try to set up their pod network.
_NETWORK_SETUP_SECONDS: Final = 10.0
# What it means for applications if one of these node conditions is not True. "" if its message says enough.
_CONSEQUENCES: Final = {
    PODS_ISOLATED: "Images are ignored except for pushed folders, and volumes are not mounted",
    # Without a pod network, all pods run as if they had `hostNetwork: true`. Orchestra then sets $PORT to the
    # port that a container should use for its first containerPort.
    POD_NETWORK: "Cluster IPs and DNS do not work, and a program has to listen on $PORT or on a free port",
    "LimitsEnforced": "",
}
_SINGLE_USER_WARNING: Final = (
    "containers have only one user, so most public images, such as nginx and redis, fail.\n"
    "  The cause is that {}."
)
_NO_IMAGES_WARNING: Final = (
    "containers with an image will not start, because {}.\n"
    "  Pushed folders and pods without an image run, but their volumes are not mounted. --runtime=host runs "
    "every container that way, with access to all files of this user."
)
_INSTALL_NFT_HINT: Final = "`orchestra up --fix` installs nft"


def limitation_warnings(nodes: Iterable[core.Node], why_no_ids: str = "") -> list[str]:
    """Returns a warning for each feature that nodes lack, without duplicates.

    `why_no_ids` says why the user has no subordinate ids on this machine, if that is known.
    """
    return list(dict.fromkeys(text for node in nodes for text in _node_warnings(node, why_no_ids)))


def _node_warnings(node: core.Node, why_no_ids: str) -> Iterator[str]:
    # A rootless node has the label USER_LABEL, and also IDS_LABEL if it can use subordinate ids.
    is_rootless = USER_LABEL in node.metadata.labels
    denial = next((each.message for each in node.status.conditions if each.reason == NAMESPACES_DENIED), "")
    if denial and NO_IMAGES_LABEL in node.metadata.labels:
        # What else the node lacks mostly follows from this, and would hide the one thing to do.
        yield _NO_IMAGES_WARNING.format(denial)
        if is_rootless and why_no_ids:
            yield _SINGLE_USER_WARNING.format(why_no_ids)
        return
    if is_rootless and IDS_LABEL not in node.metadata.labels and not denial:
        yield _SINGLE_USER_WARNING.format(
            why_no_ids or "the agents are not root, and cannot use the ids of /etc/subuid"
        )
    for condition in node.status.conditions:
        if condition.type not in _CONSEQUENCES or condition.status == "True":
            continue
        # Do not repeat `why_no_ids`, which is already part of _SINGLE_USER_WARNING.
        message = condition.message.removesuffix(f": {why_no_ids}")
        sentences = [message]
        # POD_NETWORK can also be False on a node whose pods have their own addresses. Its consequence does
        # not apply then.
        if condition.type != POD_NETWORK or condition.reason == "HostNetwork":
            sentences.append(_CONSEQUENCES[condition.type])
        # After a denial, Landlock confines the pods.
        if condition.type == PODS_ISOLATED and not denial:
            sentences.append("Pods see all files of this user")
        if "nft is missing" in message and not is_rootless:
            sentences.append(_INSTALL_NFT_HINT)
        yield "\n  ".join(f"{sentence}." for sentence in sentences if sentence)


def _is_pending(node: core.Node, condition: core.NodeCondition, data_dir: Path | None) -> bool:
    """Whether a condition is not final yet, because the node has still to try to set up its pod network.

    A node tries once it has a pod CIDR. Until then, a new node's message contains the text NO_RANGE. But if
    `up` restarts an existing cluster, a node still has its condition from the previous run. So a condition
    whose message is no longer true is not final either.
    """
    message_text = condition.message
    if condition.type == POD_NETWORK and USER_LABEL in node.metadata.labels and NO_RANGE not in message_text:
        # Images without recorded uid and gid maps keep the node from using subordinate ids, while they exist.
        if data_dir is not None and f"images {rootless.PREDATE_IDS_MESSAGE}" in message_text:
            from orchestra_agent.images.layout import ImageStoreLayout

            return not ImageStoreLayout(data_dir / node.metadata.name / "images").has_images_without_id_maps
        # A message is outdated if it names a problem of this machine, such as a missing tool, that is gone.
        return rootless.is_problem_fixed(message_text)
    return NO_RANGE in message_text


async def find_node_limitations(client: "Client", data_dir: Path | None = None) -> list[str]:
    """Returns the warnings, after waiting up to 10 seconds for each node to try to set up its pod network.

    `data_dir` is the cluster's data directory, which has a folder for each node.
    """

    def have_tried(nodes: Mapping[str, core.Node]) -> bool:
        return not any(
            _is_pending(node, each, data_dir) for node in nodes.values() for each in node.status.conditions
        )

    # After a timeout, the warnings include the message of a node that still has no pod CIDR.
    with contextlib.suppress(TimeoutError):
        await watch_objects_until(
            client, NODE, namespace="", enough=have_tried, seconds=_NETWORK_SETUP_SECONDS
        )
    return limitation_warnings((await client.list(NODE)).items, rootless.why_no_ids())


async def find_shared_ports(client: "Client", node_names: Collection[str]) -> str:
    """Returns a line for the user if several of these nodes share the machine's ports, and otherwise ""."""
    nodes = (await client.list(NODE)).items
    if not nodes_sharing_ports(node for node in nodes if node.metadata.name in node_names):
        return ""
    cause = "without root" if os.geteuid() else "without an IPv4 pod network"
    return f"{cause}, the nodes share this machine's ports: only one hostNetwork pod can listen on each"
