"""Reads and writes the inventory of `orchestra fleet`.

The hosts come from command-line arguments, from a YAML file in Orchestra's own format, or from an Ansible
inventory. `docs/reference/inventory.md` describes the formats.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from orchestra.base.errors import UsageError
from orchestra.hosts.fleet.inventory.ansible import AnsibleInventory
from orchestra.hosts.fleet.inventory.hosts import (
    Inventory,
    InventoryError,
    InventoryHost,
    add_host,
    parse_host_pattern,
)
from orchestra.hosts.fleet.inventory.values import (
    locate_errors,
    mapping_entries,
    name_of,
    read_text,
    read_tree,
    text_of,
    with_setting,
)
from orchestra.hosts.services.layout import ROLES
from orchestra.objects.syntax.tree import TreeNode
from orchestra.objects.syntax.yaml_writer import yaml_text

# In Orchestra's own format, these keys may be set at the top for all hosts, and also for a single host.
# "master" and "agent" hold those roles' flags. The "labels" of the host's Node are stored as the agent's flag
# --labels.
_SHARED_KEYS = ("user", "port", "ssh-options", "master", "agent", "labels")
_HOST_KEYS = ("name", "address", "public-address", "site", "roles", "connection", *_SHARED_KEYS)
# Matches a first line that begins a YAML document, as opposed to Ansible's INI format.
_YAML_START = re.compile(r"---|\{|- |[^\s=]*[^\s=:]:(\s|$)")


def parse_hosts(patterns: Iterable[str]) -> tuple[InventoryHost, ...]:
    """Returns the hosts named by arguments of the form [user@]host[:port]. Raises: UsageError."""
    hosts: dict[tuple[object, ...], InventoryHost] = {}
    try:
        for pattern in patterns:
            for host in parse_host_pattern(pattern, line=0):
                add_host(hosts, host, line=0)
    except InventoryError as error:
        raise UsageError(str(error)) from None
    return tuple(hosts.values())


def load_inventory(path: Path) -> Inventory:
    """Reads an inventory file in any supported format. Raises: OrchestraError, with the file and the line."""
    with locate_errors(path):
        text = read_text(path)
        # Refuses Ansible's dynamic inventories, which are scripts, and files encrypted with Ansible Vault.
        if text.startswith(("#!", "$ANSIBLE_VAULT")):
            raise InventoryError(0, "only Ansible reads this: use what `ansible-inventory --list -y` prints")
        if not _is_yaml(path, text):
            inventory = AnsibleInventory(path).read_ini(text)
        else:
            root = read_tree(text)
            inventory = (
                AnsibleInventory(path).read_yaml(root) if _is_ansible(root) else _read_orchestra_format(root)
            )
        if not inventory.hosts:
            raise InventoryError(0, 'no host is named: write a line like "hosts: [pi@pi1, pi@pi2]"')
    return inventory


def inventory_text(inventory: Inventory) -> str:
    """Returns YAML that `load_inventory` reads as the same inventory."""
    name = {"name": inventory.name} if inventory.name else {}
    return yaml_text({**name, "hosts": [_entry(host) for host in inventory.hosts]})


def _entry(host: InventoryHost) -> object:
    """Returns a host's entry in Orchestra's own format: a mapping, or a string if it has no settings."""
    settings = {
        "name": host.name,
        "address": host.address,
        "roles": [role for role in ROLES if role in host.roles],
        "connection": "local" if host.is_local else "",
        "ssh-options": list(host.ssh_options),
        "master": dict(host.master),
        "agent": dict(host.agent),
    }
    given = {key: value for key, value in settings.items() if value}
    return {"host": str(host), **given} if given else str(host)


def _is_yaml(path: Path, text: str) -> bool:
    first = next((line for line in map(str.strip, text.splitlines()) if line and line[0] not in "#;"), "")
    return path.suffix in (".yaml", ".yml", ".json") or bool(_YAML_START.match(first))


def _is_ansible(root: TreeNode) -> bool:
    """Whether a YAML document is an Ansible inventory, whose top-level keys are the names of groups."""
    groups = root.members
    has_group = any({"hosts", "children", "vars"} & each.members.keys() for each in groups.values())
    return "hosts" not in groups and (has_group or "all" in groups)


def _read_orchestra_format(root: TreeNode) -> Inventory:
    """Reads an inventory in Orchestra's own format."""
    given = mapping_entries(root, what="the inventory", known=("name", "hosts", *_SHARED_KEYS))
    # This template carries the settings that apply to all hosts.
    shared = _with_settings(InventoryHost(target=""), root, _SHARED_KEYS)
    entries = root.member("hosts")
    if not isinstance(entries.value, list | None):
        raise InventoryError(root.line_at(("hosts",)), "hosts must be a list, like [pi@pi1, pi@pi2]")
    hosts: dict[tuple[object, ...], InventoryHost] = {}
    for entry in entries.items:
        for host in _read_entry(entry, shared):
            add_host(hosts, host, entry.line)
    return Inventory(name_of(given["name"]) if "name" in given else "", tuple(hosts.values()))


def _read_entry(entry: TreeNode, shared: InventoryHost) -> Iterable[InventoryHost]:
    """Yields the hosts of one entry of the list `hosts`. One with a range, like pi[1:6], names several."""
    pattern = mapping_entries(entry, "a host", ("host", *_HOST_KEYS)).get("host") if entry.members else entry
    if pattern is None:
        raise InventoryError(entry.line, 'this entry needs "host:", the name or address for ssh')
    for each in parse_host_pattern(text_of(pattern, "host"), pattern.line):
        host = replace(
            shared, target=each.target, user=each.user or shared.user, port=each.port or shared.port
        )
        yield _with_settings(host, entry, _HOST_KEYS)


def _with_settings(host: InventoryHost, node: TreeNode, keys: Iterable[str]) -> InventoryHost:
    """Returns a copy of the host with the values that the YAML mapping `node` has for `keys`."""
    for key in keys:
        if key in node.members:
            host = with_setting(host, key, node.members[key])
    return host
