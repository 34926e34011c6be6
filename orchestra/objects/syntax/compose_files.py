"""Tells Compose files from Kubernetes manifests, for commands such as `apply -f` that take both."""

import re
from collections.abc import Iterator

import yaml

from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import DEPTH_MAX, Unreadable
from orchestra.objects.syntax.yaml_reader import LOADER

_COMPOSE_KEYS = frozenset(("services", "include"))
_MANIFEST_KEYS = frozenset(("apiVersion", "kind"))
_UNINDENTED_KEY = re.compile(r"^(\w+):", re.MULTILINE)


def is_compose(data: bytes) -> bool:
    """Whether a text's first document has `services` or `include`, and neither `apiVersion` nor `kind`.

    A Compose file with a syntax error counts too, so that its user gets the loader's message.
    """
    try:
        text = decode_text(data)
    except Unreadable:
        # The reader of manifests gives the same message.
        return False
    if not any(key in text for key in _COMPOSE_KEYS):
        return False
    keys = set[str]()
    try:
        for key in _top_level_keys(text):
            if key in _MANIFEST_KEYS:
                return False
            keys.add(key)
    except (yaml.YAMLError, ValueError):
        keys.update(_UNINDENTED_KEY.findall(text))
    return bool(keys & _COMPOSE_KEYS) and not keys & _MANIFEST_KEYS


def _top_level_keys(text: str) -> Iterator[str]:
    """Yields the keys of the first document that is not empty, and parses only as far as the caller reads."""
    depth = 0
    # Counts the keys and the values of the top-level mapping, so it is even when a key comes next.
    position = 0
    for event in yaml.parse(text, Loader=LOADER):
        if depth == 0 and isinstance(event, yaml.SequenceStartEvent):
            return
        if depth == 1 and isinstance(event, yaml.NodeEvent):
            if position % 2 == 0 and isinstance(event, yaml.ScalarEvent):
                yield event.value
            position += 1
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
            if depth == 0:
                return
        if depth > DEPTH_MAX:
            return
