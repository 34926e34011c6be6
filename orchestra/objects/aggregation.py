"""APIServices: which of them lead to another server, their priorities, and what such a server says it has."""

import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from orchestra.base.lazy_patterns import lazy_pattern

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

AVAILABLE: Final = "Available"
# The reason and the message of an APIService that names no Service.
LOCAL: Final = "Local", "Local APIServices are always available"
# The APIServices of the built-in groups, with the priority of the group and that of the version.
BUILT_IN: Final[Mapping[str, tuple[int, int]]] = {
    "v1.": (18000, 1),
    "v1.admissionregistration.k8s.io": (16700, 15),
    "v1.apiextensions.k8s.io": (16700, 15),
    "v1.apps": (17800, 15),
    "v1.authentication.k8s.io": (17700, 15),
    "v1.authorization.k8s.io": (17600, 15),
    "v1.autoscaling": (17500, 15),
    "v1.batch": (17400, 15),
    "v1.certificates.k8s.io": (17300, 15),
    "v1.coordination.k8s.io": (16500, 15),
    "v1.discovery.k8s.io": (16200, 15),
    "v1.events.k8s.io": (17750, 15),
    "v1.flowcontrol.apiserver.k8s.io": (16100, 21),
    "v1.networking.k8s.io": (17200, 15),
    "v1.node.k8s.io": (16300, 15),
    "v1.policy": (17100, 15),
    "v1.rbac.authorization.k8s.io": (17000, 15),
    "v1.resource.k8s.io": (16200, 21),
    "v1.scheduling.k8s.io": (16600, 15),
    "v1.storage.k8s.io": (16800, 15),
    "v2.autoscaling": (17500, 30),
}
CUSTOM_PRIORITIES: Final = 1000, 100
# The masters serve this API while no other server does. It has no APIService, which would stop helm.
METRICS: Final = "v1beta1.metrics.k8s.io"
# The front proxy's certificate has this name, and its requests these headers.
FRONT_PROXY: Final = "front-proxy-client"
USER_HEADER = "X-Remote-User"
UID_HEADER = "X-Remote-Uid"
GROUP_HEADER = "X-Remote-Group"
EXTRA_PREFIX: Final = "X-Remote-Extra-"
# An adapter for custom metrics lists a resource for each metric.
RESOURCES_MAX: Final = 30_000

_WITHOUT_SERVICE: Final = {"v1.apiregistration.k8s.io": (18000, 15), METRICS: (100, 100)}
_PLURAL: Final = lazy_pattern(r"[a-z0-9][-a-z0-9.]*")


class Listed(NamedTuple):
    """A resource or a subresource, as an aggregated server lists it."""

    name: str
    singular: str
    namespaced: bool
    kind: str
    # The group and the version of the kind, if they are not those of the list.
    group: str
    version: str
    verbs: tuple[str, ...]
    short_names: tuple[str, ...]
    categories: tuple[str, ...]

    def has(self, *verbs: str) -> bool:
        """Whether it is a whole resource with all these verbs."""
        return bool(_PLURAL.fullmatch(self.name)) and all(verb in self.verbs for verb in verbs)


def is_built_in(name: str) -> bool:
    """Whether the masters serve this VERSION.GROUP themselves, whatever an APIService says."""
    return name in BUILT_IN or name == "v1.apiregistration.k8s.io"


def is_aggregated(service: "apiregistration.APIService") -> bool:
    """Whether an APIService leads to another server."""
    return bool(service.spec.HasField("service")) and not is_built_in(service.metadata.name)


def availability(service: "apiregistration.APIService") -> "apiregistration.APIServiceCondition | None":
    """Returns the condition Available, or None."""
    return next((each for each in service.status.conditions if each.type == AVAILABLE), None)


def is_available(service: "apiregistration.APIService") -> bool:
    """Whether the server has passed its last check."""
    return (found := availability(service)) is not None and found.status == "True"


def takes_over(service: "apiregistration.APIService") -> bool:
    """Whether requests go to another server. The masters' own metrics stand in for one that is down."""
    return is_aggregated(service) and (service.metadata.name != METRICS or is_available(service))


def why_unavailable(service: "apiregistration.APIService") -> str:
    """Returns the sentence that names an APIService which is not available, and the cause."""
    found = availability(service)
    why = "it has not been checked yet" if found is None else f"{found.reason}: {found.message}"
    return f"the APIService {service.metadata.name} is not available ({why})"


def priorities(name: str, services: "Mapping[str, apiregistration.APIService]") -> tuple[int, int]:
    """Returns the priority of a group and of a version. `services` are the APIServices by name."""
    found = services.get(name)
    if found is not None and not is_built_in(name):
        return found.spec.groupPriorityMinimum, found.spec.versionPriority
    return BUILT_IN.get(name) or _WITHOUT_SERVICE.get(name, CUSTOM_PRIORITIES)


def json_object(text: bytes) -> dict[str, Any]:
    """Parses a server's JSON object. Raises: ValueError."""
    try:
        found = json.loads(text)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    if not isinstance(found, dict):
        raise ValueError("it is no JSON object")
    return found


def parse_resources(text: bytes) -> tuple[Listed, ...]:
    """Reads an APIResourceList. Raises: ValueError."""
    resources = _typed(json_object(text), "resources", list)
    if len(resources) > RESOURCES_MAX:
        raise ValueError(f"it has more than {RESOURCES_MAX} resources")
    return tuple(
        Listed(
            _typed(each, "name", str),
            _typed(each, "singularName", str),
            _typed(each, "namespaced", bool),
            _typed(each, "kind", str),
            _typed(each, "group", str),
            _typed(each, "version", str),
            _texts(_typed(each, "verbs", list)),
            _texts(_typed(each, "shortNames", list)),
            _texts(_typed(each, "categories", list)),
        )
        for each in resources
    )


def _typed(holder: object, key: str, type_: type) -> Any:
    """Returns a field, or the zero of its type if it is missing. Raises: ValueError."""
    if not isinstance(holder, dict):
        raise ValueError("a resource is no JSON object")
    if (value := holder.get(key)) is None:
        return type_()
    if not isinstance(value, type_):
        raise ValueError(f"the field {key} has the wrong type")
    return _texts([value])[0] if type_ is str else value


def _texts(values: Iterable[object]) -> tuple[str, ...]:
    """Leaves out what is no text, and replaces what has no UTF-8 form."""
    return tuple(each.encode(errors="replace").decode() for each in values if isinstance(each, str))
