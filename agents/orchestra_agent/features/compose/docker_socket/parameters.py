"""Parses and applies the query parameters of Docker's API: flags, times and filters. It does no I/O."""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Generic, TypeVar

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.query_parameters import Query
from orchestra.pb.docker_socket_v1_pb2 import Container
from orchestra_agent.features.compose.docker_socket import documents
from orchestra_agent.features.compose.docker_socket.view import Event

T = TypeVar("T")

_VALUES_MAX: Final = 32
_PATTERN_CHARS_MAX: Final = 256
_STATES: Final = ("created", "restarting", "running", "removing", "paused", "exited", "dead")


def flag(query: Query, name: str, *, default: bool = False) -> bool:
    if name not in query:
        return default
    return query.text(name).strip().lower() not in ("", "0", "no", "false", "none")


def time_ns(query: Query, name: str) -> int:
    """Returns a parameter such as 1700000000.25 in nanoseconds, or 0 without it. Raises: BadRequest."""
    text = query.text(name) or "0"
    # Go's zero time is negative.
    found = re.fullmatch(r"(-?[0-9]{1,11})(?:\.([0-9]{1,9}))?", text)
    if found is None:
        raise BadRequest(f'invalid value for "{name}": it must be the seconds since 1970')
    return max(0, int(found[1]) * NS_PER_SECOND + int((found[2] or "").ljust(9, "0")))


class Filters(Generic[T]):
    """The parameter `filters`. An item must have all of the labels, and one of each other key's values.

    `tests` says for each supported key whether an item has a value. Raises: BadRequest.
    """

    def __init__(self, query: Query, tests: Mapping[str, Callable[[T, str], bool]]) -> None:
        self.values = _parse_filters(query.text("filters") or "{}")
        self._tests = tests
        # About how many simple comparisons `accept` makes.
        self.weight = 1 + sum(1 + len(each) // 8 for values in self.values.values() for each in values)
        for key in self.values:
            if key not in tests:
                raise BadRequest(f"invalid filter '{key[:64]}': use one of {', '.join(tests)}")

    def accept(self, item: T) -> bool:
        for key, values in self.values.items():
            combine = all if key == "label" else any
            if not combine(self._tests[key](item, value) for value in values):
                return False
        return True


def _parse_filters(text: str) -> dict[str, Sequence[str]]:
    try:
        given = json.loads(text)
    except (ValueError, RecursionError):
        given = ""
    if given is None:
        return {}
    # Clients send the values as a list, or as the keys of an object.
    if not isinstance(given, dict) or not all(
        isinstance(values, list | dict) and all(map(_is_text, values)) for values in given.values()
    ):
        raise BadRequest('invalid filter: it must be JSON such as {"status":["running"]}')
    if sum(map(len, given.values())) > _VALUES_MAX:
        raise BadRequest(f"invalid filter: it has more than {_VALUES_MAX} values")
    return {key: list(values) for key, values in given.items() if values}


def _is_text(value: object) -> bool:
    # JSON can express a lone surrogate, which protobuf's maps refuse as a key.
    return isinstance(value, str) and not re.search("[\ud800-\udfff]", value)


def matches_pattern(name: str, pattern: str) -> bool:
    """Whether a name has a match of a regular expression. Raises: BadRequest.

    Only `^`, `$`, `|` and `.*` are supported, and `.` stands for itself. With more, a client could make the
    agent compute for hours.
    """
    if len(pattern) > _PATTERN_CHARS_MAX or re.search(r"[][(){}+?\\*]", re.sub(r"\.\*|\\[.-]", "", pattern)):
        raise BadRequest("invalid filter: of a regular expression, only ^, $, | and .* are supported")
    return any(_matches_alternative(name, each) for each in pattern.replace("\\", "").split("|"))


def _matches_alternative(name: str, pattern: str) -> bool:
    # Every piece must occur in this order. The anchors match the marks around the name.
    text = f"^{name}$"
    position = 0
    for piece in pattern.split(".*"):
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return True


def _has_label(labels: Mapping[str, str], wanted: str) -> bool:
    key, has_value, value = wanted.partition("=")
    return key in labels and (not has_value or labels[key] == value)


def _has_state(container: Container, state: str) -> bool:
    if state not in _STATES:
        raise BadRequest(f"invalid filter 'status={state[:64]}'")
    return container.state == state


def runs_image(container: Container, reference: str) -> bool:
    """Whether a name, an ID or a prefix of an ID is that of a container's image."""
    if re.fullmatch("(sha256:)?[0-9a-f]{12,64}", reference):
        return (
            documents.image_digest(container)
            .removeprefix("sha256:")
            .startswith(reference.removeprefix("sha256:"))
        )
    return documents.familiar_name(reference) in map(
        documents.familiar_name, (container.image_name, container.image_id)
    )


def _is_on_network(container: Container, reference: str) -> bool:
    return any(
        reference == name or documents.network_id(name).startswith(reference) for name in container.networks
    )


CONTAINER_FILTERS: Final[Mapping[str, Callable[[Container, str], bool]]] = {
    "ancestor": runs_image,
    "exited": lambda each, code: each.state == "exited" and str(each.exit_code) == code,
    "health": lambda each, health: (each.health or "none") == health,
    "id": lambda each, prefix: each.id.startswith(prefix),
    "is-task": lambda _, value: value == "false",
    "label": lambda each, label: _has_label(each.labels, label) or _is_image_label(each, label),
    "name": lambda each, text: matches_pattern(each.name, text) or matches_pattern(f"/{each.name}", text),
    "network": _is_on_network,
    "status": _has_state,
}


def _is_image_label(container: Container, label: str) -> bool:
    return label.partition("=")[0] not in container.labels and _has_label(container.image.labels, label)


EVENT_FILTERS: Final[Mapping[str, Callable[[Event, str], bool]]] = {
    "container": lambda each, text: each.container.name == text or each.container.id.startswith(text),
    "event": lambda each, action: action in (each.action, each.action.partition(":")[0]),
    "image": lambda each, reference: runs_image(each.container, reference),
    "label": lambda each, label: _has_label(documents.event_attributes(each), label),
    "scope": lambda _, scope: scope == "local",
    "type": lambda _, kind: kind == "container",
    # There are no events about these.
    **dict.fromkeys(
        ("config", "daemon", "network", "node", "plugin", "secret", "service", "volume"), lambda *_: False
    ),
}
# The item is the network's name.
NETWORK_FILTERS: Final[Mapping[str, Callable[[str, str], bool]]] = {
    "driver": lambda name, driver: documents.network_driver(name) == driver,
    "id": lambda name, prefix: documents.network_id(name).startswith(prefix),
    "label": lambda *_: False,
    "name": matches_pattern,
    "scope": lambda _, scope: scope == "local",
    "type": lambda name, kind: (kind == "builtin") == (name in ("bridge", "host", "none")),
}
# The item is a container that runs the image.
IMAGE_FILTERS: Final[Mapping[str, Callable[[Container, str], bool]]] = {
    "dangling": lambda _, value: value in ("false", "0"),
    "label": lambda each, label: _has_label(each.image.labels, label),
    "reference": lambda each, name: runs_image(each, name) or each.image_name.rpartition(":")[0] == name,
}
