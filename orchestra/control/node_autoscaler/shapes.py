"""The shapes of nodes that the owner's program can provide, and the file that declares them."""

from collections.abc import Mapping
from typing import Any, Final

import yaml

from orchestra.base.records import dataclass
from orchestra.objects import names
from orchestra.objects.pods.network import POD_NETWORK, POLICIES_ENFORCED
from orchestra.objects.pods.resources import is_extended
from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core

# The label with which a node says which shape it has.
SHAPE_LABEL: Final = "orchestra.dev/shape"
SHAPES_MAX: Final = 100
NODES_MAX: Final = 5000
_HOSTNAME: Final = "kubernetes.io/hostname"
_KEYS: Final = ("name", "resources", "labels", "taints", "min", "max", "removable")
_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage", "pods")
_EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")


@dataclass(frozen=True, slots=True)
class Shape:
    """One kind of node, and the limits on its number."""

    name: str
    # What such a node has for pods, as quantities.
    resources: Mapping[str, str]
    labels: Mapping[str, str]
    # The key, value and effect of each taint.
    taints: tuple[tuple[str, str, str], ...]
    least: int
    most: int
    removable: bool

    def dress(self, node: core.Node) -> bool:
        """Gives a node the labels and taints of this shape that it lacks. Returns whether it lacked any.

        Any node can claim a shape, so this leaves out the labels that a node may not give itself.
        """
        present = {(each.key, each.effect) for each in node.spec.taints}
        taints = [each for each in self.taints if (each[0], each[2]) not in present]
        labels = {
            key: value
            for key, value in self.labels.items()
            if key not in node.metadata.labels and not names.is_restricted_node_label(key)
        }
        node.metadata.labels.update(labels)
        node.spec.taints.extend(
            core.Taint(key=key, value=value, effect=effect) for key, value, effect in taints
        )
        return bool(taints or labels)

    def missing_restricted_labels(self, node: core.Node) -> dict[str, str]:
        """Returns the labels of this shape that a node lacks, and that only an administrator may set."""
        return {
            key: value
            for key, value in self.labels.items()
            if key not in node.metadata.labels and names.is_restricted_node_label(key)
        }

    def template(self, name: str, example: core.Node | None) -> core.Node:
        """Builds the Node that a new machine of this shape is expected to be.

        `example` is a working node of the shape. What it has counts before what was declared, so that a wrong
        declaration does not order one useless node after another.
        """
        node = core.Node()
        if example is None:
            node.metadata.labels["kubernetes.io/os"] = "linux"
            node.metadata.labels.update(self.labels)
            for resource, quantity in self.resources.items():
                node.status.allocatable[resource].string = quantity
            for condition in ("Ready", POD_NETWORK, POLICIES_ENFORCED):
                node.status.conditions.add(type=condition, status="True")
        else:
            node.metadata.labels.update(example.metadata.labels)
            node.status.CopyFrom(example.status)
        node.metadata.name = name
        node.metadata.labels.update({SHAPE_LABEL: self.name, _HOSTNAME: name})
        # The provider is expected to set these.
        node.metadata.labels.update(self.missing_restricted_labels(node))
        self.dress(node)
        return node


def shape_name(node: core.Node) -> str:
    """Returns the shape that a node says it has, or ""."""
    return node.metadata.labels.get(SHAPE_LABEL, "")


def parse_shapes(text: str) -> tuple[Shape, ...]:
    """Reads a file of shapes, and raises ValueError with what is wrong in it."""
    try:
        # Every scalar stays the text that was written, so that a label such as 1.10 or no is not changed.
        data = yaml.load(text, yaml.BaseLoader)
    except yaml.MarkedYAMLError as error:
        mark = error.context_mark or error.problem_mark
        raise ValueError(f"line {mark.line + 1 if mark else 1} is not valid YAML: {error.problem}") from None
    except yaml.YAMLError:
        raise ValueError("the file has characters that YAML does not allow") from None
    entries = data.get("shapes") if isinstance(data, dict) and len(data) == 1 else None
    if not isinstance(entries, list) or not 0 < len(entries) <= SHAPES_MAX:
        raise ValueError(f'the file must have one key, "shapes", with a list of 1 to {SHAPES_MAX} shapes')
    shapes: dict[str, Shape] = {}
    for index, entry in enumerate(entries):
        try:
            shape = _shape(entry)
        except ValueError as error:
            raise ValueError(f"shapes[{index}]: {error}") from None
        if shapes.setdefault(shape.name, shape) is not shape:
            raise ValueError(f'shapes[{index}]: the name "{shape.name}" is used twice')
    return tuple(shapes.values())


def _shape(entry: Any) -> Shape:
    if not isinstance(entry, dict):
        raise ValueError("a shape must be a map with name, resources and max")
    for key in entry:
        if key not in _KEYS:
            raise ValueError(f'"{key}" is not one of {", ".join(_KEYS)}')
    for key in ("name", "resources", "max"):
        if not entry.get(key):
            raise ValueError(f"{key} is missing")
    if wrong := names.dns_label(str(entry["name"])):
        raise ValueError(f'the name "{entry["name"]}" is not valid: {wrong}')
    least = _count(entry, "min")
    most = _count(entry, "max")
    if least > most:
        raise ValueError(f"min is {least}, which is more than max")
    if entry.get("removable", "false") not in ("true", "false"):
        raise ValueError("removable must be true or false")
    taints = entry.get("taints", [])
    if not isinstance(taints, list):
        raise ValueError("taints must be a list, such as [gpu=true:NoSchedule]")
    return Shape(
        entry["name"],
        _resources(_texts(entry, "resources")),
        _labels(_texts(entry, "labels")),
        tuple({(each[0], each[2]): each for each in map(_taint, taints)}.values()),
        least,
        most,
        entry.get("removable") == "true",
    )


def _count(entry: Mapping[str, Any], key: str) -> int:
    text = str(entry.get(key, "0"))
    if not text.isdecimal() or int(text) > NODES_MAX:
        raise ValueError(f'{key} must be a number from 0 to {NODES_MAX}, got "{text}"')
    return int(text)


def _texts(entry: Mapping[str, Any], key: str) -> dict[str, str]:
    found = entry.get(key, {})
    if not isinstance(found, dict) or not all(isinstance(value, str) for value in found.values()):
        raise ValueError(f"{key} must be a map of names to values")
    return found


def _resources(found: dict[str, str]) -> dict[str, str]:
    for name, text in found.items():
        if name not in _RESOURCES and not is_extended(name) and not name.startswith("hugepages-"):
            raise ValueError(f'resources: "{name}" is not {", ".join(_RESOURCES)} or a name with a domain')
        try:
            if parse_quantity(text).nanos < 0:
                raise ValueError("it must not be negative")
        except ValueError as error:
            raise ValueError(f"resources: {name}: {error}") from None
    if not {"cpu", "memory"} <= found.keys():
        raise ValueError("resources must have cpu and memory")
    return found


def _labels(found: dict[str, str]) -> dict[str, str]:
    for key, value in found.items():
        # Earlier releases accepted the other restricted labels, so `Shape.dress` leaves those out instead.
        if (
            wrong := names.qualified_name(key)
            or names.label_value(value)
            or names.self_assigned_node_label(key)
        ):
            raise ValueError(f'labels: "{key}: {value}" is not valid: {wrong}')
    return found


def _taint(text: Any) -> tuple[str, str, str]:
    pair, _, effect = str(text).rpartition(":")
    key, _, value = pair.partition("=")
    if not isinstance(text, str) or effect not in _EFFECTS:
        raise ValueError(f'taints: "{text}" is not KEY=VALUE:EFFECT, with one of {", ".join(_EFFECTS)}')
    if wrong := names.qualified_name(key) or names.label_value(value):
        raise ValueError(f'taints: "{text}" is not valid: {wrong}')
    return key, value, effect
