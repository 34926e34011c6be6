"""Handles the node labels that only an administrator may set, for `orchestra fleet`.

As with Kubernetes' NodeRestriction, an agent may not set restricted labels, such as
`node-role.kubernetes.io/worker`, on its own Node. So the command leaves those out of the agent's flags, and
patches the Node itself, with an administrator's rights.
"""

from collections.abc import Mapping
from typing import Final, cast

from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.objects.names import is_restricted_node_label
from orchestra.pb import core

# This annotation of a Node lists the keys of the labels that `orchestra fleet` has set, separated by commas.
# It lets a later run remove those labels without touching a user's.
MANAGED_LABELS_ANNOTATION: Final = "orchestra.dev/fleet-labels"


def labels_of(host: InventoryHost) -> Mapping[str, str]:
    """Returns the labels that the inventory gives a host's node."""
    labels = host.agent.get("labels")
    return cast("Mapping[str, str]", labels) if isinstance(labels, Mapping) else {}


def restricted_labels(host: InventoryHost) -> dict[str, str]:
    """Returns the labels of a host that its agent may not set."""
    return {key: value for key, value in labels_of(host).items() if is_restricted_node_label(key)}


def agent_flags(host: InventoryHost) -> Mapping[str, object]:
    """Returns the flags that the inventory gives a host's agent, without the restricted labels."""
    restricted = restricted_labels(host)
    if not restricted:
        return host.agent
    unrestricted = {key: value for key, value in labels_of(host).items() if key not in restricted}
    flags = {flag: value for flag, value in host.agent.items() if flag != "labels"}
    return {**flags, "labels": unrestricted} if unrestricted else flags


def label_patch(host: InventoryHost, node: core.Node, *, prune: bool) -> dict[str, object] | None:
    """Returns the merge patch that gives a node its host's restricted labels, or None if it has them.

    With `prune`, the patch also removes labels that an earlier run has set and the host no longer has.
    """
    wanted = restricted_labels(host)
    labels = node.metadata.labels
    recorded = set(filter(None, node.metadata.annotations.get(MANAGED_LABELS_ANNOTATION, "").split(",")))
    managed = set(wanted) if prune else recorded | set(wanted)
    # In a merge patch, None removes a key.
    changes: dict[str, str | None] = dict.fromkeys(sorted(recorded - managed))
    changes.update((key, value) for key, value in wanted.items() if labels.get(key) != value)
    if not changes and managed == recorded:
        return None
    return {
        "metadata": {
            "labels": changes,
            "annotations": {MANAGED_LABELS_ANNOTATION: ",".join(sorted(managed)) or None},
        }
    }
