"""The node autoscaler's settings and shapes, and the parser of the shapes' YAML file (--node-shapes).

`docs/how-to/nodes-by-demand.md` describes the file. A *restricted* label is a label that a node may not set
on itself, as under Kubernetes' NodeRestriction admission plugin.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import yaml

from orchestra.objects import names
from orchestra.objects.pods.network import POD_NETWORK, POLICIES_ENFORCED
from orchestra.objects.pods.resources import is_extended
from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core

SHAPE_LABEL: Final = "orchestra.dev/shape"
SHAPES_MAX: Final = 100
NODES_MAX: Final = 5000
_HOSTNAME: Final = "kubernetes.io/hostname"
_KEYS: Final = ("name", "resources", "labels", "taints", "min", "max", "removable")
_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage", "pods")
_EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")


@dataclass(frozen=True, slots=True)
class NodeShape:
    """One kind of node, and the limits on its number."""

    name: str
    # The allocatable resources of such a node, as Kubernetes quantities.
    resources: Mapping[str, str]
    labels: Mapping[str, str]
    # The key, value and effect of each taint.
    taints: tuple[tuple[str, str, str], ...]
    # The limits on the number of nodes: `min` and `max` in the file.
    min_nodes: int
    max_nodes: int
    # Whether unneeded nodes of this shape are drained and removed.
    removable: bool

    def apply_to(self, node: core.Node) -> bool:
        """Adds this shape's missing labels and taints to a node, in place. Returns whether any were missing.

        Restricted labels are left out. A node may set SHAPE_LABEL on itself, so a compromised node could
        otherwise get any shape's restricted labels just by naming that shape.
        """
        present = {(each.key, each.effect) for each in node.spec.taints}
        taints = [(key, value, effect) for key, value, effect in self.taints if (key, effect) not in present]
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
        """Returns the restricted labels of this shape that a node lacks."""
        return {
            key: value
            for key, value in self.labels.items()
            if key not in node.metadata.labels and names.is_restricted_node_label(key)
        }

    def template(self, name: str, example: core.Node | None) -> core.Node:
        """Builds the Node that a new machine of this shape is expected to register.

        The autoscaler simulates scheduling on it, to see whether pending pods would fit.

        `example` is a real, Ready node of the shape. Its labels and status override the shape's own values,
        so that a mistake in the file does not cause one useless node after another to be requested.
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
        # `apply_to` skips restricted labels. On the real Node, the provider is expected to set them.
        node.metadata.labels.update(self.missing_restricted_labels(node))
        self.apply_to(node)
        return node


def shape_name(node: core.Node) -> str:
    """Returns the name of the shape in a node's label, or ""."""
    return node.metadata.labels.get(SHAPE_LABEL, "")


@dataclass(frozen=True, slots=True)
class NodeAutoscalerSettings:
    """The settings of the node autoscaler, which runs a user-supplied program to add and remove machines."""

    # The provider program and its arguments.
    command: tuple[str, ...]
    # The types of machine that the program can create.
    shapes: tuple[NodeShape, ...]
    # How long a node has to be unneeded before it is drained.
    idle_seconds: float
    # The timeout for each of these: a run of the program, the join of a new node, and a drain.
    timeout_seconds: float


def parse_shapes(text: str) -> tuple[NodeShape, ...]:
    """Parses the text of a file of shapes. Raises: ValueError, with a message for the user."""
    try:
        # BaseLoader keeps every scalar as text. Otherwise `1.10` would become 1.1, and `no` would be False.
        data = yaml.load(text, yaml.BaseLoader)
    except yaml.MarkedYAMLError as error:
        mark = error.context_mark or error.problem_mark
        raise ValueError(f"line {mark.line + 1 if mark else 1} is not valid YAML: {error.problem}") from None
    except yaml.YAMLError:
        raise ValueError("the file has characters that YAML does not allow") from None
    entries = data.get("shapes") if isinstance(data, dict) and len(data) == 1 else None
    if not isinstance(entries, list) or not 0 < len(entries) <= SHAPES_MAX:
        raise ValueError(f'the file must have one key, "shapes", with a list of 1 to {SHAPES_MAX} shapes')
    shapes: dict[str, NodeShape] = {}
    for index, entry in enumerate(entries):
        try:
            shape = _parse_shape(entry)
        except ValueError as error:
            raise ValueError(f"shapes[{index}]: {error}") from None
        if shapes.setdefault(shape.name, shape) is not shape:
            raise ValueError(f'shapes[{index}]: the name "{shape.name}" is used twice')
    return tuple(shapes.values())


def _parse_shape(entry: Any) -> NodeShape:
    if not isinstance(entry, dict):
        raise ValueError("a shape must be a map with name, resources and max")
    for key in entry:
        if key not in _KEYS:
            raise ValueError(f'"{key}" is not one of {", ".join(_KEYS)}')
    for key in ("name", "resources", "max"):
        if not entry.get(key):
            raise ValueError(f"{key} is missing")
    if problem := names.dns_label(str(entry["name"])):
        raise ValueError(f'the name "{entry["name"]}" is not valid: {problem}')
    min_nodes = _parse_count(entry, "min")
    max_nodes = _parse_count(entry, "max")
    if min_nodes > max_nodes:
        raise ValueError(f"min is {min_nodes}, which is more than max")
    if entry.get("removable", "false") not in ("true", "false"):
        raise ValueError("removable must be true or false")
    taints = entry.get("taints", [])
    if not isinstance(taints, list):
        raise ValueError("taints must be a list, such as [gpu=true:NoSchedule]")
    return NodeShape(
        entry["name"],
        _checked_resources(_parse_string_map(entry, "resources")),
        _checked_labels(_parse_string_map(entry, "labels")),
        # Of several taints with the same key and effect, the last is kept.
        tuple(
            {(key, effect): (key, value, effect) for key, value, effect in map(_parse_taint, taints)}.values()
        ),
        min_nodes,
        max_nodes,
        entry.get("removable") == "true",
    )


def _parse_count(entry: Mapping[str, Any], key: str) -> int:
    text = str(entry.get(key, "0"))
    if not text.isdecimal() or int(text) > NODES_MAX:
        raise ValueError(f'{key} must be a number from 0 to {NODES_MAX}, got "{text}"')
    return int(text)


def _parse_string_map(entry: Mapping[str, Any], key: str) -> dict[str, str]:
    values = entry.get(key, {})
    if not isinstance(values, dict) or not all(isinstance(value, str) for value in values.values()):
        raise ValueError(f"{key} must be a map of names to values")
    return values


def _checked_resources(values: dict[str, str]) -> dict[str, str]:
    for name, text in values.items():
        is_extended_resource = is_extended(name)
        if name not in _RESOURCES and not is_extended_resource and not name.startswith("hugepages-"):
            raise ValueError(f'resources: "{name}" is not {", ".join(_RESOURCES)} or a name with a domain')
        try:
            if parse_quantity(text).nanos < 0:
                raise ValueError("it must not be negative")
        except ValueError as error:
            raise ValueError(f"resources: {name}: {error}") from None
    if not {"cpu", "memory"} <= values.keys():
        raise ValueError("resources must have cpu and memory")
    return values


def _checked_labels(values: dict[str, str]) -> dict[str, str]:
    for key, value in values.items():
        # Each check returns an error message, or None. The last one rejects only orchestra.dev/proxy and
        # node-restriction.kubernetes.io/*, with which a compromised node could attract sensitive pods. So a
        # shape may have other restricted labels, such as node-role.kubernetes.io/worker.
        if (
            problem := names.qualified_name(key)
            or names.label_value(value)
            or names.self_assigned_node_label(key)
        ):
            raise ValueError(f'labels: "{key}: {value}" is not valid: {problem}')
    return values


def _parse_taint(text: object) -> tuple[str, str, str]:
    pair, _, effect = str(text).rpartition(":")
    key, _, value = pair.partition("=")
    if not isinstance(text, str) or effect not in _EFFECTS:
        raise ValueError(f'taints: "{text}" is not KEY=VALUE:EFFECT, with one of {", ".join(_EFFECTS)}')
    if problem := names.qualified_name(key) or names.label_value(value):
        raise ValueError(f'taints: "{text}" is not valid: {problem}')
    return key, value, effect
