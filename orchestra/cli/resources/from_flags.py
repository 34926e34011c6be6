"""Builds objects from the flags of `orchestra run` and `orchestra create`."""

import re
from collections.abc import Mapping, Sequence

from orchestra.base.errors import UsageError
from orchestra.pb import apps, core

_PORT = re.compile(r"[0-9]{1,9}")
_ENVIRONMENT_NAME = re.compile(r"[-._a-zA-Z][-._a-zA-Z0-9]*")


def one_name(arguments: Sequence[str], subcommand: str) -> str:
    """Returns the NAME of `create SUBCOMMAND NAME`. Raises: UsageError."""
    if len(arguments) != 1:
        raise UsageError(f"exactly one NAME is required, got {len(arguments)}: create {subcommand} NAME")
    return arguments[0]


def parse_key_values(text: str, what: str) -> dict[str, str]:
    """Parses `a=b,c=d`. `what` names a pair in errors, such as "label".

    Raises: UsageError.
    """
    found = {}
    for part in filter(None, text.split(",")):
        key, equals, value = part.partition("=")
        if not key or not equals:
            raise UsageError(f"invalid {what} {part}: expected key=value")
        found[key] = value
    return found


def parse_annotations(pairs: Sequence[str]) -> dict[str, str]:
    """Parses the values of --annotations. Each is one key=value pair, and is not split at commas.

    Raises: UsageError.
    """
    found = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not key or not equals:
            raise UsageError(f"invalid annotation {pair}: expected key=value")
        found[key] = value
    return found


def parse_environment(pairs: Sequence[str]) -> list[core.EnvVar]:
    """Parses the values of --env.

    Raises: UsageError.
    """
    variables = []
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or not _ENVIRONMENT_NAME.fullmatch(name):
            raise UsageError(f"invalid env: {pair}: expected NAME=value")
        variables.append(core.EnvVar(name=name, value=value))
    return variables


def parse_port_number(text: str) -> int:
    """Parses a port number from 1 to 65535. Raises: UsageError."""
    if not _PORT.fullmatch(text) or not 0 < int(text) < 65536:
        raise UsageError(f'invalid port "{text[:99]}": must be between 1 and 65535')
    return int(text)


def container(
    name: str,
    *,
    image: str = "",
    command: Sequence[str] = (),
    args: Sequence[str] = (),
    env: Sequence[core.EnvVar] = (),
    port: int = 0,
) -> core.Container:
    """Builds a container. An empty image and port 0 are left unset."""
    built = core.Container(name=name, command=command, args=args, env=env)
    if image:
        built.image = image
    if port:
        built.ports.add(containerPort=port)
    return built


def container_name_for_image(image: str) -> str:
    """Derives a container's name from its image: `nginx` for `registry/a/nginx:1.2`."""
    last = image.rsplit("/", 1)[-1].split("@", 1)[0].split(":", 1)[0].lower()
    return re.sub(r"[^a-z0-9-]+", "-", last).strip("-")[:63]


def pod(
    name: str,
    namespace: str,
    single_container: core.Container,
    labels: Mapping[str, str],
    restart_policy: str,
) -> core.Pod:
    """Builds the pod that `run` creates."""
    built = core.Pod()
    built.metadata.name = name
    built.metadata.namespace = namespace
    built.metadata.labels.update(labels or {"run": name})
    built.spec.containers.append(single_container)
    if restart_policy:
        built.spec.restartPolicy = restart_policy
    return built


def deployment(name: str, containers: Sequence[core.Container], replicas: int) -> apps.Deployment:
    """Builds the deployment that `create deployment` creates."""
    built = apps.Deployment()
    built.metadata.name = name
    labels = {"app": name}
    built.metadata.labels.update(labels)
    built.spec.replicas = replicas
    built.spec.selector.matchLabels.update(labels)
    built.spec.template.metadata.labels.update(labels)
    built.spec.template.spec.containers.extend(containers)
    return built
