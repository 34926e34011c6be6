"""The names, labels and annotations of the objects of a Compose project.

Compose allows names that Kubernetes forbids, such as `My_DB`, `2fa` or `api.v1`. The conversion derives valid
names from them here. The command line and the dashboard find a project's objects by the labels.
"""

import hashlib
import json
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.objects import names
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import (
    CONFIG_HASH_LABEL,
)
from orchestra.pb import core

# On objects that `down` keeps, because they hold data or say where it is. It has one of the next two values.
DATA_LABEL: Final = "orchestra.dev/compose-data"
# A named or an anonymous volume, which `down --volumes` deletes.
VOLUME: Final = "volume"
# Not even `down --volumes` deletes it, just as Docker deletes no bind mount and no external volume.
PERMANENT: Final = "permanent"
# On a pod: a JSON object with the fields of `ContainerOrigin` for each container that runs a service.
CONTAINERS: Final = "orchestra.dev/compose-containers"

_SUFFIX_LENGTH: Final = 6


class ContainerOrigin(NamedTuple):
    """The Compose service that a container runs."""

    service: str
    # The image's name in the Compose file. The container may have a built or pulled reference instead.
    image: str


def format_containers(origins: Mapping[str, ContainerOrigin]) -> str:
    """Returns the value of the annotation CONTAINERS."""
    return json.dumps({name: origin._asdict() for name, origin in origins.items()}, sort_keys=True)


def containers_of(pod: core.Pod | core.PodTemplateSpec) -> dict[str, ContainerOrigin]:
    """Returns the origin of each container by its name, or {} if the annotation is missing or damaged."""
    try:
        entries = json.loads(pod.metadata.annotations.get(CONTAINERS, "{}"))
        return {
            name: ContainerOrigin(str(each["service"]), str(each["image"])) for name, each in entries.items()
        }
    except (ValueError, RecursionError, AttributeError, KeyError, TypeError):
        return {}


def digest(content: str | bytes, length: int = 10) -> str:
    """Returns a short hash, for use in names."""
    data = content.encode(errors="backslashreplace") if isinstance(content, str) else content
    return hashlib.sha256(data).hexdigest()[:length]


def dns_name(text: str, length_max: int = names.LABEL_LENGTH_MAX) -> str:
    """Returns a similar DNS label that begins with a letter. Different texts may give the same one."""
    name = re.sub("[^a-z0-9-]+", "-", text.lower()).strip("-")
    if not name[:1].isalpha():
        name = f"x-{name}".rstrip("-")
    return name if len(name) <= length_max else hashed_name(name, text, length_max)


def hashed_name(name: str, identity: str, length_max: int = names.LABEL_LENGTH_MAX) -> str:
    """Appends a hash of `identity` to a DNS label, which is shortened if necessary."""
    stem = name[: length_max - _SUFFIX_LENGTH - 1].rstrip("-")
    return f"{stem}-{digest(identity, _SUFFIX_LENGTH)}"


def label_value(name: str) -> str:
    """Returns the label value for the name of a project, a service or a network. Each name has its own."""
    return name if name and names.label_value(name) is None else hashed_name(dns_name(name), name)


def namespace_of(project_name: str) -> str:
    """Returns the default namespace of a project."""
    return project_name if names.dns_label(project_name) is None else dns_name(project_name)


class NameAllocator:
    """Hands out distinct DNS labels within one scope, such as the Services of a namespace."""

    def __init__(self, length_max: int = names.LABEL_LENGTH_MAX) -> None:
        self._length_max = length_max
        self._names_by_identity: dict[str, str] = {}
        self._taken: set[str] = set()

    def reserve(self, identity: str, name: str) -> None:
        """Records that a name belongs to `identity`, which is any text that stands for the named thing."""
        self._names_by_identity.setdefault(identity, name)
        self._taken.add(name)

    def allocate(self, identity: str, wanted: str) -> str:
        """Returns the name of `identity`. A new one is like `wanted`, with a hash if that name is taken."""
        if identity not in self._names_by_identity:
            name = dns_name(wanted, self._length_max)
            while name in self._taken:
                name = hashed_name(name, identity + name, self._length_max)
            self.reserve(identity, name)
        return self._names_by_identity[identity]


def config_hash_of(obj: ApiObject) -> str:
    """Returns the hash that changes whenever a workload's pods are replaced, or "" for another object."""
    template = template_of(obj)
    return "" if template is None else template.metadata.labels.get(CONFIG_HASH_LABEL, "")
