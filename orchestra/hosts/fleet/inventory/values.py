"""Reads the values that all forms of an inventory have, and says where one is wrong."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.inventory.hosts import (
    Host,
    InventoryError,
    checked_port,
    checked_target,
    checked_user,
)
from orchestra.hosts.services.layout import ROLES
from orchestra.objects import names
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.syntax.documents import read_documents
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Budget, Node, Unreadable

_BYTES_MAX = 4 << 20


@contextmanager
def errors_of(path: Path) -> Iterator[None]:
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
        raise InventoryError(0, f"an inventory has at most {_BYTES_MAX >> 20} MiB")
    return decode_text(data)


def read_tree(text: str) -> Node:
    """Parses a YAML or JSON text that holds one document, and returns its root."""
    root = Node(1, None)
    # Ansible's tags mostly mark variables that do not matter here.
    text = text.replace(": !vault |", ": |").replace(": !unsafe ", ": ")
    for document in read_documents(text.encode(), Budget()):
        if document.problems:
            raise InventoryError(document.problems[0].line, document.problems[0].message)
        if document.root is not None and document.root.value is not None:
            if root.value is not None:
                raise InventoryError(document.root.line, 'an inventory is one document: remove the "---"')
            root = document.root
    return root


def members(node: Node, what: str, known: Sequence[str] = ()) -> Mapping[str, Node]:
    """Returns the entries of a mapping. If `known` is given, any other key is an error."""
    if node.value is not None and not isinstance(node.value, dict):
        raise InventoryError(node.line, f'{what} must be a mapping of "key: value"')
    for key in node.members:
        if known and key not in known:
            raise InventoryError(node.line_at((key,)), f'unknown key "{key}" in {what}{_hint(key, known)}')
    return node.members


def _hint(word: str, known: Sequence[str]) -> str:
    similar = nearest(word, list(known))
    return f', did you mean "{similar}"?' if similar else f": choose from {', '.join(known)}"


def text_of(node: Node, what: str) -> str:
    """Returns a scalar as it is written, so that 1.10 and no stay strings."""
    if node.value is None or isinstance(node.value, dict | list):
        raise InventoryError(node.line, f"{what} needs a single value")
    return node.text or str(node.value)


def name_of(node: Node) -> str:
    name = text_of(node, "name")
    if names.dns_subdomain(name):
        raise InventoryError(node.line, f'"{name}" cannot be a name: use lower-case letters, digits and "-"')
    return name


def split_words(text: str, line: int, *, comments: bool = False) -> list[str]:
    try:
        return shlex.split(text, comments)
    except ValueError:
        raise InventoryError(line, "a quote is not closed, or the line ends in a backslash") from None


def with_setting(host: Host, key: str, node: Node) -> Host:
    """Returns the host with one key of Orchestra's own format applied.

    Flags, labels and ssh options are added to the ones that the host already has.
    """
    value: Any
    match key:
        case "user":
            value = checked_user(text_of(node, key), node.line)
        case "port":
            value = checked_port(text_of(node, key), node.line)
        case "target" | "address":
            value = checked_target(text_of(node, key), node.line)
        case "name":
            value = name_of(node)
        case "roles":
            value = _roles(node)
        case "ssh-options":
            # ssh takes the first value of an option.
            key = "ssh_options"
            value = (*_options(node), *host.ssh_options)
        case "labels":
            former: Any = host.agent.get("labels", {})
            key = "agent"
            value = {**host.agent, "labels": former | _labels(node)}
        case _:
            flags = dict(members(node, key))
            if key == "agent" and "labels" in flags:
                host = with_setting(host, "labels", flags.pop("labels"))
            value = {**getattr(host, key), **{name: _plain(each) for name, each in flags.items()}}
    return replace(host, **{key: value})


def _plain(node: Node) -> object:
    """Returns a flag's value as plain data. A number that would be written differently (1.10) stays text."""
    if node.members:
        return {key: _plain(each) for key, each in node.members.items()}
    if node.items:
        return [_plain(each) for each in node.items]
    is_changed = type(node.value) in (int, float) and node.text and node.text != str(node.value)
    return node.text if is_changed else node.value


def _list(node: Node, what: str) -> list[str]:
    if isinstance(node.value, list):
        return [text_of(each, f"each of {what}") for each in node.items]
    return [each.strip() for each in text_of(node, what).split(",") if each.strip()]


def _roles(node: Node) -> frozenset[str]:
    roles = _list(node, "roles")
    for role in roles:
        if role not in ROLES:
            raise InventoryError(node.line, f'unknown role "{role}"{_hint(role, ROLES)}')
    return frozenset(roles)


def _options(node: Node) -> list[str]:
    if isinstance(node.value, list):
        words = _list(node, "ssh-options")
    else:
        words = split_words(text_of(node, "ssh-options"), node.line)
    # ssh would take a stray word for the host.
    for before, word in zip(["", *words], words, strict=False):
        if "\0" in word or not (word.startswith("-") or (before.startswith("-") and before[1:].isalpha())):
            raise InventoryError(node.line, f'"{word}" is not an option of ssh: write it like "-J gate"')
    return words


def _labels(node: Node) -> dict[str, str]:
    if isinstance(node.value, dict):
        labels = {key: text_of(each, f'the label "{key}"') for key, each in node.members.items()}
    else:
        labels = dict(each.partition("=")[::2] for each in _list(node, "labels"))
    for key, value in labels.items():
        if problem := names.qualified_name(key) or names.label_value(value):
            raise InventoryError(node.line_at((key,)), f'the label "{key}={value}" is invalid: {problem}')
    return labels
