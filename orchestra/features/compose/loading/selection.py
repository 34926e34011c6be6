"""Decides which services of a Compose project are enabled, by profiles and by the names that a user gives."""

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Literal, TypeAlias

from orchestra.features.compose.loading.context import NOWHERE, LoadContext, suggestion
from orchestra.features.compose.model import Model, Service
from orchestra.features.compose.project import KeyPath

ResourceKind: TypeAlias = Literal["networks", "volumes", "secrets", "configs", "models"]
RESOURCE_KINDS: tuple[ResourceKind, ...] = ("networks", "volumes", "secrets", "configs", "models")


def enabled_by(profiles: Sequence[str], services: Mapping[str, Service]) -> dict[str, Service]:
    """Returns the services that have no profile or an active one. The profile `*` activates all."""
    active = set(profiles)
    return {
        name: service
        for name, service in services.items()
        if "profiles" not in service or "*" in active or not active.isdisjoint(service["profiles"])
    }


def profiles_of(names: Sequence[str], profiles: Sequence[str], services: Mapping[str, Service]) -> list[str]:
    """Returns the active profiles, plus those of the named services that would otherwise be disabled."""
    enabled = enabled_by(profiles, services)
    disabled = [services[name] for name in names if name in services and name not in enabled]
    return list(dict.fromkeys([*profiles, *(each for service in disabled for each in service["profiles"])]))


def select(
    context: LoadContext, patterns: Sequence[str], enabled: Mapping[str, Service]
) -> dict[str, Service]:
    """Returns the services that match a name or a pattern such as `web-*`, and those that they depend on."""
    pending = []
    for pattern in patterns:
        matches = [name for name in enabled if fnmatchcase(name, pattern)]
        if not matches:
            context.fail(NOWHERE, f'there is no service "{pattern}"' + suggestion(pattern, enabled))
        pending += matches
    selected = set[str]()
    while pending:
        name = pending.pop()
        if name in enabled and name not in selected:
            selected.add(name)
            pending += enabled[name].get("depends_on", {})
    return {name: service for name, service in enabled.items() if name in selected}


def drop_dependencies_on_others(services: Mapping[str, Service]) -> None:
    """Removes the optional dependencies on services that have not been selected."""
    for service in services.values():
        kept = {name: each for name, each in service.pop("depends_on", {}).items() if name in services}
        if kept:
            service["depends_on"] = kept


def references(service: Service) -> Iterator[tuple[ResourceKind, str, KeyPath]]:
    """Yields the kind and the name of each resource that a service uses, and the path within the service."""
    for name in service.get("networks", {}):
        yield "networks", name, ("networks", name)
    for name in service.get("models", {}):
        yield "models", name, ("models", name)
    for index, mount in enumerate(service.get("volumes", ())):
        if mount["type"] == "volume" and "source" in mount:
            yield "volumes", mount["source"], ("volumes", index)
    for index, config in enumerate(service.get("configs", ())):
        yield "configs", config["source"], ("configs", index)
    for index, secret in enumerate(service.get("secrets", ())):
        yield "secrets", secret["source"], ("secrets", index)
    if "build" in service:
        for index, secret in enumerate(service["build"].get("secrets", ())):
            yield "secrets", secret["source"], ("build", "secrets", index)


def drop_unused_resources(model: Model) -> None:
    used = {(kind, name) for service in model["services"].values() for kind, name, _ in references(service)}
    for kind in RESOURCE_KINDS:
        if kind not in model:
            continue
        for name in list(model[kind]):
            if (kind, name) not in used:
                del model[kind][name]
        if not model[kind]:
            del model[kind]
