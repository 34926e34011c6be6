"""Keeps in a pod's annotation what Docker's API says about a container, and the pod cannot express otherwise.

The annotation has only what the pod's labels do not tell, so most pods have none.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.container.abilities import require_current_nodes
from orchestra.features.compose.conversion.context import CONTROLLER_LABELS, DUMP_KEYS, Context
from orchestra.features.compose.conversion.files import add_secret
from orchestra.features.compose.conversion.groups import Group
from orchestra.features.compose.conversion.labels import label_value
from orchestra.features.compose.networks.pods import NETWORK_LABEL_PREFIX, networks_in
from orchestra.objects import names
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core

# On a pod: a JSON object with the keys `project`, `networks`, `names`, `labels` and `secret`, all optional.
DETAILS: Final = "orchestra.dev/compose-details"
# The key of that Secret. It has a JSON object like `labels`, with the labels that contain a variable.
_SECRET_KEY: Final = "compose-labels.json"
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
    # The name of the Secret with further labels, or "".
    secret: str


def add_details(context: Context, group: Group) -> None:
    """Sets DETAILS. Call it once the pod has the labels of its networks."""
    metadata = group.template.metadata
    candidates = [each.get("name", key) for key, each in context.project.model.get("networks", {}).items()]
    candidates.append(group.leader.service.get("network_mode", ""))
    labels, secret = _split_labels(context, group)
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
        "labels": labels,
        "secret": secret,
    }
    if given := {key: value for key, value in details.items() if value}:
        metadata.annotations[DETAILS] = json.dumps(given, sort_keys=True, separators=(",", ":"))


def _split_labels(context: Context, group: Group) -> tuple[dict[str, dict[str, str]], str]:
    """Returns the public labels of each container that has any labels, and the Secret with the others."""
    public: dict[str, dict[str, str]] = {}
    private: dict[str, dict[str, str]] = {}
    for member in group.members:
        name = member.container.name
        path = member.path("labels")
        for key, value in member.service.get("labels", {}).items():
            public.setdefault(name, {})
            if context.is_public(path, key):
                public[name][key] = value
            elif key not in DUMP_KEYS:
                private.setdefault(name, {})[key] = value
                require_current_nodes(context, path)
                if names.qualified_name(key) is None and names.label_value(value) is None:
                    context.info((*path, key), "has a variable, so only Docker's socket shows it")
    if not private:
        return public, ""
    data = {_SECRET_KEY: json.dumps(private, sort_keys=True).encode()}
    return public, add_secret(context, f"{group.name}-labels", data, group.leader.path("labels"), group.label)


def labels_in(secret: core.Secret, container: str) -> dict[str, str] | None:
    """Returns a container's labels from the Secret of its pod's details, or None if that is damaged."""
    try:
        return _texts(json.loads(secret.data.get(_SECRET_KEY, b"")).get(container, {}))
    except (ValueError, RecursionError, AttributeError, TypeError):
        return None


def details_of(pod: core.Pod | core.PodTemplateSpec) -> Details:
    """Returns the details of a Compose pod. Missing or damaged ones come from its metadata."""
    try:
        return _parse(pod, pod.metadata.annotations.get(DETAILS, "{}"))
    except (ValueError, RecursionError, AttributeError, TypeError):
        return _parse(pod, "{}")


def _parse(pod: core.Pod | core.PodTemplateSpec, text: str) -> Details:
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
        _text(given.get("secret", "")),
    )


def _text(value: object) -> str:
    # JSON can express a lone surrogate, which a protobuf string cannot hold.
    return str(value).encode(errors="replace").decode()


def _texts(values: Mapping[object, object]) -> dict[str, str]:
    return {_text(key): _text(value) for key, value in values.items()}


def _likely_labels(pod: core.Pod | core.PodTemplateSpec) -> dict[str, str]:
    """Undoes `Context.add_user_labels`, for a stored template whose details have no "labels".

    No migration can add them, because a changed template would restart its pods.
    """
    metadata = pod.metadata
    moved = {key: value for key, value in metadata.annotations.items() if key.startswith(_TOOL_PREFIXES)}
    return moved | {
        key: value
        for key, value in metadata.labels.items()
        if not key.rpartition("/")[0].endswith(_CLUSTER_DOMAINS) and key not in CONTROLLER_LABELS
    }
