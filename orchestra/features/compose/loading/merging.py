"""Merges one Compose file over another, by the rules for override files, `extends` and `include`.

Mappings are merged key by key, lists are concatenated, and scalars are replaced. The tables here have the
exceptions. The trees must be in long syntax.
"""

import json
from collections.abc import Callable, Hashable
from functools import partial
from typing import TypeAlias

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.nodes import rewrite
from orchestra.features.compose.loading.yaml_documents import Resets
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import TreeNode

# The keys of a service whose value is replaced as a whole, even by null.
_REPLACED = (("command",), ("entrypoint",), ("healthcheck", "test"))
# The mappings of a service in which null is a value, such as "take this variable from the environment".
_WITH_NULL_VALUES = (
    ("annotations",),
    ("environment",),
    ("labels",),
    ("sysctls",),
    ("build", "args"),
    ("build", "labels"),
    ("deploy", "labels"),
)


def apply_resets(node: TreeNode, resets: Resets | bool) -> TreeNode:
    """Removes the keys of an earlier tree that a later file has tagged with `!reset` or `!override`."""
    if not isinstance(resets, dict) or not resets or not node.is_mapping:
        return node
    members = {}
    for key, member in node.members.items():
        below = resets.get(key, False)
        if below is not True:
            members[key] = apply_resets(member, below)
    return TreeNode(members, node.location)


def merge(base: TreeNode, override: TreeNode, path: KeyPath = ()) -> TreeNode:
    """Returns the result of an override. If the types differ, the override wins, and `schema` reports it."""
    in_service = path[2:] if path[:1] == ("services",) else ()
    if in_service in _REPLACED or in_service[:-1] in _WITH_NULL_VALUES:
        return override
    if override.value is None:
        return base
    if in_service == ("logging",) and _has_other_driver(base, override):
        return override
    if base.is_mapping and override.is_mapping:
        members = dict(base.members)
        for key, member in override.members.items():
            members[key] = merge(members[key], member, (*path, key)) if key in members else member
        return TreeNode(members, base.location)
    if not (base.is_list and override.is_list):
        return override
    if path[:1] == ("networks",) and path[2:] == ("ipam", "config"):
        return _merge_address_pools(base, override)
    items = list(base.items)
    present = {_whole_value(item) for item in items}
    for item in override.items:
        value = _whole_value(item)
        if value not in present:
            present.add(value)
            items.append(item)
    return TreeNode(items, base.location)


def _has_other_driver(base: TreeNode, override: TreeNode) -> bool:
    """Whether an override names another logging driver, for which the base's options make no sense."""
    drivers = (base.member("driver").text, override.member("driver").text)
    return None not in drivers and drivers[0] != drivers[1]


def _merge_address_pools(base: TreeNode, override: TreeNode) -> TreeNode:
    """Returns only the override's pools. Each is merged over the base's pool with the same subnet."""
    by_subnet = {pool.member("subnet").text: pool for pool in base.items}
    pools = []
    for pool in override.items:
        earlier = by_subnet.pop(pool.member("subnet").text, None)
        pools.append(pool if earlier is None else merge(earlier, pool))
    return override.derive(pools)


def _whole_value(node: TreeNode) -> str:
    """Returns a text that is equal for equal trees, whatever their locations."""
    return json.dumps(node.plain(), sort_keys=True)


def _name(item: TreeNode) -> Hashable:
    """Identifies a string by the part before any "=", so that `ndots=2` replaces `ndots=1`."""
    return item if item.text is None else item.text.partition("=")[0]


def _scalar(item: TreeNode) -> Hashable:
    """Identifies a scalar by its text, so that `80` and `"80"` are the same item."""
    return item if item.is_mapping or item.is_list else str(item.value)


def _member(key: str, item: TreeNode) -> Hashable:
    """Identifies a mapping by the value of one key."""
    return item.member(key).text or item


def _port(item: TreeNode) -> Hashable:
    """Identifies a port by its address, its two port numbers and its protocol."""
    if "target" not in item.members:
        return item
    defaults = {"host_ip": "0.0.0.0", "published": "", "target": "", "protocol": "tcp"}
    return tuple(_scalar(item.members[key]) if key in item.members else defaults[key] for key in defaults)


def _file_target(directory: str, item: TreeNode) -> Hashable:
    """Identifies a secret or a config by its path in the container, whose default is in `directory`."""
    source = item.member("source").text
    return item.member("target").text or (f"{directory}/{source}" if source else item)


# Returns what identifies an item of a list. An invalid item is identified by its node, so that it is kept.
_Identity: TypeAlias = Callable[[TreeNode], Hashable]

# The lists of a service in which a later item replaces an earlier one with the same identity.
_IDENTITIES: dict[str, _Identity] = {
    "build.tags": _name,
    "cap_add": _name,
    "cap_drop": _name,
    "configs": partial(_file_target, ""),
    "devices": partial(_member, "target"),
    "dns": _name,
    "dns_opt": _name,
    "dns_search": _name,
    "env_file": partial(_member, "path"),
    "expose": _scalar,
    "links": _name,
    "networks.*.aliases": _name,
    "networks.*.link_local_ips": _name,
    "ports": _port,
    "profiles": _name,
    "secrets": partial(_file_target, "/run/secrets"),
    "tmpfs": _name,
    "volumes": partial(_member, "target"),
}


def without_replaced_items(context: LoadContext, root: TreeNode) -> TreeNode:
    """Applies the rule that, for example, a later volume replaces an earlier one with the same target."""
    for pattern, identity in _IDENTITIES.items():
        root = rewrite(context, root, f"services.*.{pattern}", partial(_last_of_each, identity))
    return root


def _last_of_each(identity: _Identity, node: TreeNode, path: KeyPath) -> TreeNode:
    if len(node.items) < 2:
        return node
    # A replacement takes the position of the item that it replaces.
    return TreeNode(list({identity(item): item for item in node.items}.values()), node.location)
