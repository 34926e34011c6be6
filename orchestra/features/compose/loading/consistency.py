"""Checks that the parts of a Compose project fit together, for example that a service's volumes are defined.

It runs after profiles have been applied, so a disabled service may be incomplete.
"""

from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from typing import TypeAlias

from orchestra.features.compose.loading.context import suggestion
from orchestra.features.compose.loading.selection import references
from orchestra.features.compose.model import Model, Service
from orchestra.features.compose.project import KeyPath

# The path of a value, and what is wrong with it.
Finding: TypeAlias = tuple[KeyPath, str]


def check_project(
    model: Model, checked: Mapping[str, Service], enabled: Mapping[str, Service]
) -> Iterator[Finding]:
    """Yields the errors of the `checked` services, which may refer to any of the `enabled` services."""
    for name, service in checked.items():
        checks = (
            _check_image(service, enabled),
            _check_references(service, model),
            _check_dependencies(service, enabled, model["services"]),
            _check_duplicate_settings(service),
            _check_mounts(service),
            _check_other_keys(service),
        )
        for findings in checks:
            for path, message in findings:
                yield ("services", name, *path), message
    for name, secret in model.get("secrets", {}).items():
        if not secret.keys() & {"external", "file", "environment"}:
            yield ("secrets", name), 'needs a value for "file" or "environment"'
    yield from _check_cycles(checked)


def check_container_names(services: Mapping[str, Service]) -> Iterator[Finding]:
    owners: dict[str, str] = {}
    for name, service in services.items():
        if "container_name" in service:
            owner = owners.setdefault(service["container_name"], name)
            if owner != name:
                yield ("services", name, "container_name"), f'the service "{owner}" has this name too'


def _check_image(service: Service, enabled: Mapping[str, Service]) -> Iterator[Finding]:
    if not service.keys() & {"image", "build", "provider"}:
        yield (), 'needs "image" or "build"'
    if "build" not in service:
        return
    build = service["build"]
    if "dockerfile" in build and "dockerfile_inline" in build:
        yield ("build",), 'has both "dockerfile" and "dockerfile_inline": keep one'
    for key, context in build.get("additional_contexts", {}).items():
        other = context.removeprefix("service:")
        if other != context and "build" not in enabled.get(other, {}):
            yield ("build", "additional_contexts", key), f'there is no service "{other}" that has "build"'
    if "platform" in service and "platforms" in build and service["platform"] not in build["platforms"]:
        yield ("build", "platforms"), f"must include the service's platform, {service['platform']}"


def _check_references(service: Service, model: Model) -> Iterator[Finding]:
    for kind, name, path in references(service):
        defined = model.get(kind, {})
        if name not in defined:
            message = f'"{name}" is not defined under the top-level key "{kind}"'
            hint = suggestion(name, defined)
            if kind == "volumes" and not hint:
                hint = f': define it there, or write "./{name}" for a directory'
            yield path, message + hint


def _check_dependencies(
    service: Service, enabled: Mapping[str, Service], defined: Mapping[str, Service]
) -> Iterator[Finding]:
    for name, dependency in service.get("depends_on", {}).items():
        is_required = dependency["required"] or service.get("network_mode") == f"service:{name}"
        if name not in defined:
            yield ("depends_on", name), f'there is no service "{name}"' + suggestion(name, defined)
        elif name not in enabled and is_required:
            profile = defined[name]["profiles"][0]
            yield (
                ("depends_on", name),
                f'the service "{name}" is disabled: enable it with --profile {profile}',
            )


def _check_duplicate_settings(service: Service) -> Iterator[Finding]:
    """Compares the settings that can be given both in a service and under its `deploy`."""
    deploy = service.get("deploy", {})
    if "scale" in service and service["scale"] != deploy.get("replicas", service["scale"]):
        yield ("scale",), "differs from deploy.replicas: keep one"
    resources = deploy.get("resources", {})
    for key, section, deploy_key in (
        ("cpus", "limits", "cpus"),
        ("mem_limit", "limits", "memory"),
        ("pids_limit", "limits", "pids"),
        ("mem_reservation", "reservations", "memory"),
    ):
        amounts = resources.get(section)
        if key in service and isinstance(amounts, dict) and amounts.get(deploy_key) != service.get(key):
            yield (key,), f"differs from deploy.resources.{section}.{deploy_key}: set only the latter"


def _check_mounts(service: Service) -> Iterator[Finding]:
    targets: list[tuple[str, KeyPath]] = []
    for index, tmpfs in enumerate(service.get("tmpfs", ())):
        targets.append((tmpfs.partition(":")[0], ("tmpfs", index)))
    for index, mount in enumerate(service.get("volumes", ())):
        if "target" in mount:
            targets.append((mount["target"], ("volumes", index)))
        else:
            yield ("volumes", index), "has an empty target"
    seen = set[str]()
    for target, path in targets:
        if target in seen:
            yield path, f"another entry of volumes or tmpfs is mounted at {target} too"
        seen.add(target)


def _check_other_keys(service: Service) -> Iterator[Finding]:
    if "network_mode" in service and "networks" in service:
        yield ("network_mode",), 'cannot be combined with "networks"'
    test = service.get("healthcheck", {}).get("test", ["NONE"])
    if test[0] not in ("CMD", "CMD-SHELL", "NONE"):
        yield ("healthcheck", "test"), "a list must begin with CMD, CMD-SHELL or NONE"
    replicas = service.get("scale", service.get("deploy", {}).get("replicas", 1))
    if replicas > 1 and "container_name" in service:
        yield ("container_name",), f"cannot name {replicas} replicas: remove it"
    for index, rule in enumerate(service.get("develop", {}).get("watch", ())):
        if rule["action"].startswith("sync") and "target" not in rule:
            yield ("develop", "watch", index), f'the action {rule["action"]} needs the key "target"'


def _check_cycles(services: Mapping[str, Service]) -> Iterator[Finding]:
    try:
        TopologicalSorter({name: each.get("depends_on", {}) for name, each in services.items()}).prepare()
    except CycleError as error:
        # The error lists each service before the one that depends on it.
        cycle = error.args[1][::-1]
        path = ("services", cycle[0], "depends_on", cycle[1])
        yield path, f"the services depend on each other: {' -> '.join(cycle)}"
