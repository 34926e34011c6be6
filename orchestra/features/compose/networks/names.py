"""The annotation of a Compose service's headless Service that has the service's names, as Docker scopes them.

It is not on the pods, so that a project of an earlier release gets it without a restart.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.objects.network.dns_aliases import COMPOSE_NAMES, aliases_of
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core

# The keys of the annotation's JSON object, in the order of the fields of `ServiceNames`.
_KEYS: Final = ("names", "containerName", "replicaPrefix", "aliases", "links", "shared", "seesAllServices")


class ServiceNames(NamedTuple):
    """All names are in lower case. Networks are named as in the pods' labels."""

    # The names on all of the service's networks.
    names: Sequence[str] = ()
    # The name of the container. Without one, the replicas are named PREFIX-1, PREFIX-2 and so on.
    container_name: str = ""
    replica_prefix: str = ""
    # The further names on each network.
    aliases: Mapping[str, Sequence[str]] = {}
    # Names that only this service resolves, each with the name that it stands for.
    links: Mapping[str, str] = {}
    # Those of the service's networks that are external or have an explicit name.
    shared: Sequence[str] = ()
    # Whether the service also resolves the names that Docker would hide from it. It is set in a project
    # that was first deployed without COMPOSE_NAMES, and so may depend on them.
    sees_all_services: bool = False


def format_names(names: ServiceNames) -> str:
    """Returns the annotation's value."""
    return json.dumps({key: value for key, value in zip(_KEYS, names, strict=True) if value}, sort_keys=True)


def is_name_service(service: core.Service) -> bool:
    """Whether a Service is the headless one of a Compose service."""
    return service.spec.clusterIP == "None" and PROJECT_LABEL in service.metadata.labels


def names_in(service: core.Service) -> ServiceNames:
    """Returns the names of a headless Service. Without a valid annotation, these are its name and aliases."""
    try:
        found = json.loads(service.metadata.annotations.get(COMPOSE_NAMES, ""))
        names, container_name, prefix, aliases, links, shared, sees_all = map(found.get, _KEYS)
        return ServiceNames(
            [str(each) for each in names or ()],
            str(container_name or ""),
            str(prefix or ""),
            {network: [str(each) for each in listed] for network, listed in (aliases or {}).items()},
            {alias: str(target) for alias, target in (links or {}).items()},
            [str(each) for each in shared or ()],
            bool(sees_all),
        )
    except (ValueError, RecursionError, AttributeError, TypeError):
        return ServiceNames([service.metadata.name, *aliases_of(service)], sees_all_services=True)
