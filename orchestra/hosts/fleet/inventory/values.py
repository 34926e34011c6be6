"""Reads and validates the values in an inventory of any format.

The parameter `what` names the value in error messages. A `TreeNode` is a parsed YAML value, not a Kubernetes
Node.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.inventory.hosts import (
    InventoryError,
    InventoryHost,
    checked_port,
    checked_target,
    checked_user,
)
from orchestra.hosts.services.layout import ROLES
from orchestra.objects import names
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.network.sites import ENDPOINT_SYNTAX, SITE_LABEL, parse_endpoint
from orchestra.objects.syntax.documents import read_documents
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Budget, Location, TreeNode, Unreadable

_BYTES_MAX = 4 << 20


@contextmanager
def locate_errors(path: Path) -> Iterator[None]:
    """Turns errors in the block into an OrchestraError that names the file and, if known, the line."""
    try:
        yield
    except (InventoryError, Unreadable) as error:
        raise OrchestraError(f"{path}:{error.line}: {error}" if error.line else f"{path}: {error}") from None
    except OSError as error:
        raise OrchestraError(f"cannot read {path}: {error.strerror}") from None


def read_text(path: Path) -> str:
    with path.open("rb") as file:
        data = file.read(_BYTES_MAX + 1)
    if len(data) > _BYTES_MAX:
        raise InventoryError(line=0, message=f"an inventory has at most {_BYTES_MAX >> 20} MiB")
    return decode_text(data)


def read_tree(text: str) -> TreeNode:
    """Parses a YAML or JSON text that holds one document, and returns its root."""
    root = TreeNode(None, Location("", 1))
    # The parser rejects Ansible's YAML tags !vault and !unsafe, so they are removed. A value that was
    # encrypted with Ansible Vault is not decrypted.
    text = text.replace(": !vault |", ": |").replace(": !unsafe ", ": ")
    # The budget also limits the document's size after its YAML aliases are expanded.
    for document in read_documents(text.encode(), Budget()):
        if document.problems:
            raise InventoryError(document.problems[0].line, document.problems[0].message)
        if document.root is not None and document.root.value is not None:
            if root.value is not None:
                raise InventoryError(document.root.line, 'an inventory is one document: remove the "---"')
            root = document.root
    return root


def mapping_entries(node: TreeNode, what: str, known: Sequence[str] = ()) -> Mapping[str, TreeNode]:
    """Returns the entries of a mapping. If `known` is given, any other key is an error."""
    if node.value is not None and not isinstance(node.value, dict):
        raise InventoryError(node.line, f'{what} must be a mapping of "key: value"')
    for key in node.members:
        if known and key not in known:
            raise InventoryError(node.line_at((key,)), f'unknown key "{key}" in {what}{_hint(key, known)}')
    return node.members


def _hint(word: str, known: Sequence[str]) -> str:
    """Returns the end of an error message about an unknown word: the closest valid one, or all of them."""
    similar = nearest(word, list(known))
    return f', did you mean "{similar}"?' if similar else f": choose from {', '.join(known)}"


def text_of(node: TreeNode, what: str) -> str:
    """Returns a scalar as it is written, so that `1.10` and `no` stay strings."""
    if node.value is None or isinstance(node.value, dict | list):
        raise InventoryError(node.line, f"{what} needs a single value")
    return node.spelling or str(node.value)


def name_of(node: TreeNode) -> str:
    """Returns a scalar that names a fleet or a Kubernetes Node, and so has to be a DNS subdomain."""
    name = text_of(node, "name")
    if names.dns_subdomain(name):
        raise InventoryError(node.line, f'"{name}" cannot be a name: use lower-case letters, digits and "-"')
    return name


def split_words(text: str, line: int, *, comments: bool = False) -> list[str]:
    try:
        return shlex.split(text, comments)
    except ValueError:
        raise InventoryError(line, "a quote is not closed, or the line ends in a backslash") from None


def with_setting(host: InventoryHost, key: str, node: TreeNode) -> InventoryHost:
    """Returns the host with one key of Orchestra's own format applied.

    Flags, labels and ssh options are added to the ones that the host already has. These keys need a remark:

    - `target`: the name or address that ssh connects to.
    - `address`: the one at which the other hosts reach this host. It has the same syntax as `target`.
    - `public-address` and `site`: short forms of the agent's flag of that name, and of a node label.
    """
    match key:
        case "user":
            return replace(host, user=checked_user(text_of(node, key), node.line))
        case "port":
            return replace(host, port=checked_port(text_of(node, key), node.line))
        case "target":
            return replace(host, target=checked_target(text_of(node, key), node.line))
        case "address":
            return replace(host, address=checked_target(text_of(node, key), node.line))
        case "public-address":
            return replace(host, agent={**host.agent, key: _public_address(node)})
        case "site":
            return _with_labels(host, _checked_labels({SITE_LABEL: text_of(node, key)}, node))
        case "name":
            return replace(host, name=name_of(node))
        case "roles":
            return replace(host, roles=_roles(node))
        case "connection":
            connection = text_of(node, key)
            if connection not in ("ssh", "local"):
                raise InventoryError(node.line, f'connection must be ssh or local, not "{connection}"')
            return replace(host, is_local=connection == "local")
        case "ssh-options":
            # ssh uses the first value of an option, so the new ones go in front to override the others.
            return replace(host, ssh_options=(*_ssh_options(node), *host.ssh_options))
        case "labels":
            return _with_labels(host, _labels(node))
        case "master":
            return replace(host, master={**host.master, **_flag_values(mapping_entries(node, key))})
        case "agent":
            flags = dict(mapping_entries(node, key))
            if "labels" in flags:
                host = with_setting(host, "labels", flags.pop("labels"))
            return replace(host, agent={**host.agent, **_flag_values(flags)})
    raise KeyError(key)


def _with_labels(host: InventoryHost, labels: Mapping[str, str]) -> InventoryHost:
    old_labels = host.agent.get("labels", {})
    assert isinstance(old_labels, dict)
    return replace(host, agent={**host.agent, "labels": {**old_labels, **labels}})


def _public_address(node: TreeNode) -> str:
    text = text_of(node, "public-address")
    try:
        parse_endpoint(text)
    except ValueError:
        raise InventoryError(
            node.line, f'"{text}" is not a public address: write {ENDPOINT_SYNTAX}'
        ) from None
    return text


def _flag_values(flags: Mapping[str, TreeNode]) -> dict[str, object]:
    return {name: _plain_value(node) for name, node in flags.items()}


def _plain_value(node: TreeNode) -> object:
    """Returns a flag's value as plain data. A number whose spelling would change (1.10) stays text."""
    if node.is_mapping:
        return {key: _plain_value(each) for key, each in node.members.items()}
    if node.is_list:
        return [_plain_value(each) for each in node.items]
    would_change_spelling = type(node.value) in (int, float) and node.spelling not in ("", str(node.value))
    return node.spelling if would_change_spelling else node.value


def _list(node: TreeNode, what: str) -> list[str]:
    """Returns the items of a YAML list, or of a text in which commas separate them."""
    if isinstance(node.value, list):
        return [text_of(each, f"each of {what}") for each in node.items]
    return [each.strip() for each in text_of(node, what).split(",") if each.strip()]


def _roles(node: TreeNode) -> frozenset[str]:
    roles = _list(node, "roles")
    for role in roles:
        if role not in ROLES:
            raise InventoryError(node.line, f'unknown role "{role}"{_hint(role, ROLES)}')
    return frozenset(roles)


def _ssh_options(node: TreeNode) -> list[str]:
    """Returns the arguments for ssh, which are given as a list or as one line of shell words."""
    if isinstance(node.value, list):
        words = _list(node, "ssh-options")
    else:
        words = split_words(text_of(node, "ssh-options"), node.line)
    # Each word must be an option or an option's value, because ssh would take any other word for the host.
    for before, word in zip(["", *words], words, strict=False):
        follows_option = before.startswith("-") and before[1:].isalpha()
        if "\0" in word or not (word.startswith("-") or follows_option):
            raise InventoryError(node.line, f'"{word}" is not an option of ssh: write it like "-J gate"')
    return words


def _labels(node: TreeNode) -> dict[str, str]:
    if isinstance(node.value, dict):
        labels = {key: text_of(each, f'the label "{key}"') for key, each in node.members.items()}
    else:
        labels = dict(each.partition("=")[::2] for each in _list(node, "labels"))
    return _checked_labels(labels, node)


def _checked_labels(labels: dict[str, str], node: TreeNode) -> dict[str, str]:
    for key, value in labels.items():
        if problem := names.qualified_name(key) or names.label_value(value):
            raise InventoryError(node.line_at((key,)), f'the label "{key}={value}" is invalid: {problem}')
    return labels
