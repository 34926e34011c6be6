"""Reads Ansible inventories.

It supports the INI and the YAML format, with the folders group_vars and host_vars beside the file. Groups
with well-known names give hosts their roles. Only the variables in `_KEYS` are read.
"""

import graphlib
import re
import shlex
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from difflib import get_close_matches
from functools import lru_cache
from pathlib import Path

from orchestra.hosts.fleet.inventory.hosts import (
    HOSTS_MAX,
    Inventory,
    InventoryError,
    InventoryHost,
    add_host,
    parse_host_pattern,
)
from orchestra.hosts.fleet.inventory.values import (
    locate_errors,
    mapping_entries,
    read_text,
    read_tree,
    split_words,
    text_of,
    with_setting,
)
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.syntax.tree import Location, Scalar, TreeNode

_ROLE_OF_GROUP = {
    **dict.fromkeys(("master", "masters", "server"), "master"),
    **dict.fromkeys(("agent", "agents", "worker", "workers", "node"), "agent"),
}
# Maps each supported Ansible variable to its key in Orchestra's own inventory format. The older prefix
# "ansible_ssh_" is read as "ansible_". All three variables for "ssh-options" add to the host's options.
# orchestra_master and orchestra_agent hold flags for the commands `orchestra master` and `orchestra agent`.
# orchestra_address is the address at which the other hosts reach this host.
_KEYS = {
    "ansible_host": "target",
    "ansible_user": "user",
    "ansible_port": "port",
    "ansible_private_key_file": "ssh-options",
    "ansible_extra_args": "ssh-options",
    "ansible_common_args": "ssh-options",
    **{f"orchestra_{key}": key for key in ("name", "address", "roles", "master", "agent", "labels")},
    "orchestra_public_address": "public-address",
    "orchestra_site": "site",
}
# Matches a section header of the INI format, such as [masters] or [masters:vars].
_SECTION = re.compile(r"\[([^\s:\]]+)(?::(\w+))?\]\s*([#;].*)?")
# The suffixes of the files that Ansible reads in group_vars and host_vars.
_SUFFIXES = ("", ".yml", ".yaml", ".json")

# Variables by name, each with the file that sets it.
_Variables = dict[str, tuple[Path, TreeNode]]


@dataclass
class _HostOrGroup:
    """A host or a group of the inventory."""

    # The line on which it is first named.
    line: int = 0
    # The groups that list it directly.
    parents: set[str] = field(default_factory=set)
    variables: _Variables = field(default_factory=dict)


class AnsibleInventory:
    """Turns one Ansible inventory file into an Inventory. An instance can be used only once."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._hosts: dict[str, _HostOrGroup] = {}
        self._groups: dict[str, _HostOrGroup] = defaultdict(_HostOrGroup, all=_HostOrGroup())
        # By the ignored name, so that a variable of many hosts is reported once.
        self._warnings: dict[str, str] = {}

    def read_yaml(self, root: TreeNode) -> Inventory:
        """Reads an inventory in the YAML format, given its parsed document."""
        for name, node in root.members.items():
            self._read_group(name, node, parent="all")
        return self._inventory()

    def _read_group(self, name: str, node: TreeNode, parent: str) -> None:
        self._add_group(name, parent, node.line)
        parts = mapping_entries(node, what=f'the group "{name}"', known=("hosts", "children", "vars"))
        for part, entries in parts.items():
            for key, value in mapping_entries(entries, what=part).items():
                if part == "hosts":
                    variables = mapping_entries(value, what=f'the host "{key}"')
                    line_of_key = entries.line_at(path=(key,))
                    self._add_hosts(key, name, variables, line_of_key)
                elif part == "children":
                    self._read_group(key, value, name)
                else:
                    self._groups[name].variables |= self._supported(self._path, {key: value})

    def read_ini(self, text: str) -> Inventory:
        group = "ungrouped"
        part = "hosts"
        defined = {"all", "ungrouped"}
        self._add_group(group, parent="all", line=0)
        for number, line in enumerate(map(str.strip, text.split("\n")), 1):
            if section := _SECTION.fullmatch(line):
                group = section[1]
                part = section[2] or "hosts"
                if part not in ("hosts", "children", "vars"):
                    raise InventoryError(number, f'unknown section ":{part}": write ":children" or ":vars"')
                self._add_group(group, parent="all", line=number)
                if part != "vars":
                    defined.add(group)
            elif line and line[0] not in "#;":
                self._read_line(line, number, group, part)
        for name, each in self._groups.items():
            if name not in defined:
                raise InventoryError(each.line, f'the group "{name}" has no section [{name}]')
        return self._inventory()

    def _read_line(self, line: str, number: int, group: str, part: str) -> None:
        """Reads one line of an INI section. `part` is the section's type: "hosts", "children" or "vars"."""
        if part == "vars":
            self._groups[group].variables |= self._supported(self._path, dict([_assignment(line, number)]))
            return
        name, *rest = split_words(line, number, comments=True)
        if part == "hosts":
            self._add_hosts(name, group, dict(_assignment(word, number) for word in rest), number)
        elif rest:
            raise InventoryError(number, f"[{group}:children] takes one group on each line")
        else:
            self._add_group(name, group, number)

    def _add_group(self, name: str, parent: str, line: int) -> None:
        group = self._groups[name]
        group.line = group.line or line
        if name not in _ROLE_OF_GROUP and name.lower() in _ROLE_OF_GROUP:
            warning = f'{self._path}:{line}: the group "{name}" gives no role, did you mean "{name.lower()}"?'
            self._warnings.setdefault(name, warning)
        if name != "all":
            group.parents.add(parent)

    def _add_hosts(self, pattern: str, group: str, variables: Mapping[str, TreeNode], line: int) -> None:
        """Adds the hosts of a pattern such as admin@node[1:3] to a group, and sets their variables."""
        for host in parse_host_pattern(pattern, line):
            member = self._hosts.setdefault(host.target, _HostOrGroup(line))
            member.parents.add(group)
            in_pattern: dict[str, Scalar] = {"ansible_user": host.user, "ansible_port": host.port}
            implied = {key: TreeNode(value, Location("", line)) for key, value in in_pattern.items() if value}
            member.variables |= self._supported(self._path, {**implied, **variables})
        if len(self._hosts) > HOSTS_MAX:
            raise InventoryError(line, f"a fleet has at most {HOSTS_MAX} hosts")

    def _inventory(self) -> Inventory:
        """Resolves each host's groups and variables, once the whole file has been read."""
        depths = self._depths()
        group_vars = {name: self._variables_beside("group_vars", name) for name in self._groups}
        found = []
        for name, member in self._hosts.items():
            groups = sorted(self._ancestors(member), key=lambda group: (depths[group], group))
            # This is Ansible's order of precedence, in which later layers override earlier ones.
            layers = [self._groups[each].variables for each in groups]
            layers += [group_vars[each] for each in groups]
            layers += [member.variables, self._variables_beside("host_vars", name)]
            variables = {key: value for layer in layers for key, value in layer.items()}
            roles = frozenset(_ROLE_OF_GROUP[each] for each in groups if each in _ROLE_OF_GROUP)
            found.append((InventoryHost(name, roles=roles), variables, member))
        # An Ansible inventory often lists unrelated machines too, on which nothing must be installed. So if
        # any host is in a group with a role, the hosts without a role are left out. `left_out` lists them by
        # their groups, for a warning to the user.
        has_roles = any(host.roles for host, _, _ in found)
        hosts: dict[tuple[object, ...], InventoryHost] = {}
        left_out = defaultdict(list)
        for host, variables, member in found:
            if host.roles or "orchestra_roles" in variables or not has_roles:
                add_host(hosts, _with_variables(host, variables), member.line)
            else:
                left_out[", ".join(sorted(member.parents))].append(host.target)
        # An Ansible inventory does not give the fleet a name.
        return Inventory(
            name="", hosts=tuple(hosts.values()), left_out=left_out, warnings=[*self._warnings.values()]
        )

    def _depths(self) -> dict[str, int]:
        """Returns how deeply each group is nested. A child group's variables override its parents'."""
        parents = {name: sorted(group.parents) for name, group in self._groups.items()}
        depths: dict[str, int] = {}
        try:
            for name in graphlib.TopologicalSorter(parents).static_order():
                depths[name] = 1 + max((depths[each] for each in parents[name]), default=0)
        except graphlib.CycleError as error:
            cycle = error.args[1]
            message = f"a group contains itself: {' > '.join(cycle)}"
            raise InventoryError(self._groups[cycle[0]].line, message) from None
        return depths

    def _ancestors(self, member: _HostOrGroup) -> set[str]:
        """Returns all groups that contain a host, directly or through other groups."""
        found: set[str] = set()
        level = member.parents
        while level:
            found |= level
            level = {parent for name in level for parent in self._groups[name].parents} - found
        return found

    def _variables_beside(self, folder: str, name: str) -> _Variables:
        """Reads the variables of a group or host from the folder group_vars or host_vars."""
        base = self._path.parent / folder / name
        # Both a folder NAME with several files, and a single file NAME.yml, may exist.
        paths = sorted(each for each in base.glob("[!.]*") if each.suffix in _SUFFIXES)
        paths += [Path(f"{base}{suffix}") for suffix in _SUFFIXES]
        variables: _Variables = {}
        for path in filter(Path.is_file, paths):
            with locate_errors(path):
                text = read_text(path)
                if not text.startswith("$ANSIBLE_VAULT"):
                    entries = mapping_entries(read_tree(text), what="a file of variables")
                    variables |= self._supported(path, entries)
        return variables

    def _supported(self, path: Path, variables: Mapping[str, TreeNode]) -> _Variables:
        """Returns the supported variables that have a value, each with `path`, the file that sets it."""
        supported: _Variables = {}
        for name, node in variables.items():
            key = name.replace("ansible_ssh_", "ansible_")
            if key in _KEYS:
                if node.value is not None:
                    supported[key] = (path, node)
            elif hint := _hint_for_ignored(name):
                self._warnings.setdefault(name, f'{path}:{node.line}: the variable "{name}" is ignored{hint}')
        return supported


def _assignment(text: str, line: int) -> tuple[str, TreeNode]:
    """Parses `key=value` of the INI format, where the value may be quoted or followed by a comment."""
    key, equals, value = map(str.strip, text.partition("="))
    if not equals:
        # The text is not shown: it may be part of a password.
        raise InventoryError(line, "a variable is written key=value, with quotes if the value has spaces")
    quoted = re.fullmatch(r"""(['"])(.*)\1(\s+#.*)?""", value)
    return key, TreeNode(quoted[2] if quoted else value.partition(" #")[0].rstrip(), Location("", line))


@lru_cache(maxsize=1024)
def _hint_for_ignored(name: str) -> str:
    """Returns the end of a warning about a variable that is not read, or "" if it is for another program."""
    spelled = name.lower().replace("-", "_")
    key = spelled.replace("ansible_ssh_", "ansible_")
    if key in _KEYS:
        return f', did you mean "{spelled}"?'
    prefix, _, rest = key.partition("_")
    if prefix == "orchestra":
        own = [each.removeprefix("orchestra_") for each in _KEYS if each.startswith("orchestra_")]
        if similar := nearest(rest, own):
            return f', did you mean "orchestra_{similar}"?'
        return f": after orchestra_, choose from {', '.join(own)}"
    # Ansible has many variables of its own, so only one or two wrong letters count as a misspelling.
    close = get_close_matches(key[:64], _KEYS, n=1, cutoff=0.9)
    return f', did you mean "{close[0]}"?' if close else ""


def _with_variables(host: InventoryHost, variables: _Variables) -> InventoryHost:
    """Returns the host with its variables applied, in the order of `_KEYS`."""
    for name in _KEYS:
        if name not in variables:
            continue
        path, node = variables[name]
        with locate_errors(path):
            if re.search(r"\{[{%]|\$ANSIBLE_VAULT", str(node.plain())):
                raise InventoryError(node.line, "only Ansible reads templates and vaults: write the value")
            if name == "ansible_private_key_file":
                # Replace the path by the ssh option `-i PATH`.
                key_file = text_of(node, what=name)
                node = node.derive(shlex.join(["-i", key_file]))
            host = with_setting(host, _KEYS[name], node)
    return host
