"""Keeps in a pod's annotation what Docker's API says about a container, and the pod cannot express otherwise.

The annotation has only what the pod's labels do not tell, so most pods have none.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.compose.conversion.context import CONTROLLER_LABELS, Context
from orchestra.compose.conversion.groups import Group
from orchestra.compose.conversion.labels import PROJECT_LABEL, label_value
from orchestra.objects.network.compose.pods import NETWORK_LABEL_PREFIX, networks_in
from orchestra.pb import core

# On a pod: a JSON object with the keys `project`, `networks`, `names` and `labels`, each of them optional.
DETAILS: Final = "orchestra.dev/compose-details"
_CLUSTER_DOMAINS: Final = ("orchestra.dev", "kubernetes.io", "k8s.io")
# An annotation may be private, so it is taken for a label only if it is meant for a reader of the socket.
_TOOL_PREFIXES: Final = ("traefik.", "caddy", "homepage.", "dev.dozzle.", "diun.")


class Details(NamedTuple):
    """The Compose file's words for a pod."""

    project: str
    # Docker's names, sorted.
    networks: Sequence[str]
    # The `container_name` and the `labels` of the services that have them, by the name of their container.
    names: Mapping[str, str]
    labels: Mapping[str, Mapping[str, str]]


def add_details(context: Context, group: Group) -> None:
    """Sets DETAILS. Call it once the pod has the labels of its networks."""
    metadata = group.template.metadata
    candidates = [each.get("name", key) for key, each in context.project.model.get("networks", {}).items()]
    candidates.append(group.leader.service.get("network_mode", ""))
    details = {
        "project": "" if context.project_label == context.project.name else context.project.name,
        "networks": [
            name
            for name in candidates
            if label_value(name) != name and NETWORK_LABEL_PREFIX + label_value(name) in metadata.labels
        ],
        "names": {
            member.container.name: member.service["container_name"]
            for member in group.members
            if "container_name" in member.service
        },
        "labels": {
            member.container.name: member.service["labels"]
            for member in group.members
            if member.service.get("labels")
        },
    }
    if given := {key: value for key, value in details.items() if value}:
        metadata.annotations[DETAILS] = json.dumps(given, sort_keys=True, separators=(",", ":"))


def details_of(pod: core.Pod) -> Details:
    """Returns the details of a Compose pod. Missing or damaged ones come from its metadata."""
    try:
        return _parse(pod, pod.metadata.annotations.get(DETAILS, "{}"))
    except (ValueError, RecursionError, AttributeError, TypeError):
        return _parse(pod, "{}")


def _parse(pod: core.Pod, text: str) -> Details:
    given = json.loads(text)
    exact_names = {label_value(name): name for name in map(_text, given.get("networks", ()))}
    if "labels" in given:
        labels = {name: _texts(each) for name, each in given["labels"].items()}
    else:
        labels = dict.fromkeys((each.name for each in pod.spec.containers), _likely_labels(pod))
    return Details(
        _text(given.get("project", pod.metadata.labels.get(PROJECT_LABEL, ""))),
        sorted(exact_names.get(name, name) for name in networks_in(pod.metadata.labels)),
        _texts(given.get("names", {})),
        labels,
    )


def _text(value: object) -> str:
    # JSON can express a lone surrogate, which a protobuf string cannot hold.
    return str(value).encode(errors="replace").decode()


def _texts(values: Mapping[object, object]) -> dict[str, str]:
    return {_text(key): _text(value) for key, value in values.items()}


def _likely_labels(pod: core.Pod) -> dict[str, str]:
    """Undoes `Context.add_user_labels`, for a pod that Orchestra 0.6.0 has deployed."""
    metadata = pod.metadata
    moved = {key: value for key, value in metadata.annotations.items() if key.startswith(_TOOL_PREFIXES)}
    return moved | {
        key: value
        for key, value in metadata.labels.items()
        if not key.rpartition("/")[0].endswith(_CLUSTER_DOMAINS) and key not in CONTROLLER_LABELS
    }
