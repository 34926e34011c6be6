"""A container's environment variables, and `$(NAME)` references in its command.

Source: Kubernetes, "Define Dependent Environment Variables", and third_party/forked/golang/expansion.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field

from orchestra.base.errors import OrchestraError
from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.base.records import dataclass
from orchestra.objects.pods.dns import DEFAULT_DOMAIN, hostname_of
from orchestra.objects.pods.references import CONFIG_MAP, SECRET
from orchestra.objects.quantity import NANO, Quantity, parse_quantity, quantity_of_bytes, quantity_of_milli
from orchestra.pb import core, meta
from orchestra_agent.pod_model.spec.configs import Config, Lookup, no_configs
from orchestra_agent.pod_model.spec.env_file import env_file_value

_KEYED = lazy_pattern(r"^metadata\.(labels|annotations)\['([^']*)'\]$")
_NOT_A_NAME = lazy_pattern(r"[^A-Z0-9_]")
_REFERENCE = lazy_pattern(r"\$\$|\$\(([^()]*)\)")


class EnvironmentFailure(OrchestraError):
    """The container cannot start: a variable's source does not exist or has no usable value."""


@dataclass(slots=True)
class NodeFacts:
    """What variables can tell about the node.

    address: follows the machine's address.
    cpu_millis, memory_bytes, storage_bytes: what is allocatable, which is the value of an unset limit.
    memory_capacity_bytes: all memory, with what is reserved for the system.
    base: variables of every container, such as PATH. All others override them.
    pod_addresses: of the pod that the facts are for; none for the node's.
    of_image: the part of `base` that stays in place of HOSTNAME and of Orchestra's own variables.
    """

    name: str
    address: str
    cpu_millis: int
    memory_bytes: int
    base: Mapping[str, str]
    pod_addresses: tuple[str, ...] = ()
    of_image: Mapping[str, str] = field(default_factory=dict)
    storage_bytes: int = 0
    memory_capacity_bytes: int = 0

    @property
    def pod_address(self) -> str:
        """The pod's primary address."""
        return self.pod_addresses[0] if self.pod_addresses else self.address


def _no_files(volume: str, path: str) -> str | None:
    return None


@dataclass(frozen=True, slots=True)
class Origins:
    """Sources of variables outside the pod's manifest.

    services: see service_variables. configs: ConfigMaps and Secrets of the pod's namespace.
    files: (volume, path) -> the text of a file, None if it does not exist. May raise EnvironmentFailure.
    """

    services: Mapping[str, str] = field(default_factory=dict)
    configs: Lookup = no_configs
    files: Callable[[str, str], str | None] = _no_files
    # Those of the Service `kubernetes`, which enableServiceLinks does not switch off.
    masters: Mapping[str, str] = field(default_factory=dict)
    domain: str = DEFAULT_DOMAIN


_NOWHERE = Origins()


@dataclass(frozen=True, slots=True)
class HostPort:
    """A declared containerPort and the port that the container listens on for it.

    host: the address to listen on, "" for the node's. fixed: it is the manifest's hostPort.
    """

    name: str
    container_port: int
    host_port: int
    protocol: str = "TCP"
    host: str = ""
    fixed: bool = False


def variable_name(prefix: str, name: str) -> str:
    """`PORT_` and `http-alt` give `PORT_HTTP_ALT`."""
    return prefix + _NOT_A_NAME.sub("_", name.upper())


def _port_variables(index: int, name: str) -> list[str]:
    """The variables with the number of a port. index: its place in the manifest."""
    return (["PORT"] if index == 0 else []) + ([variable_name("PORT_", name)] if name else [])


def fixed_port(container: core.Container, port: core.ContainerPort) -> int:
    """The containerPort, if the manifest sets PORT or PORT_<NAME> to it or runs an image's program; else 0.

    The program listens on that port then, so the node has to reserve the same one.
    """
    if container.image and not container.command:
        return port.containerPort
    return told_port(container, port, port.containerPort)


def told_port(container: core.Container, port: core.ContainerPort, number: int) -> int:
    """`number`, if the manifest itself sets the port's variable to it; else 0."""
    names = _port_variables(list(container.ports).index(port), port.name)
    return number if any(e.name in names and e.value == str(number) for e in container.env) else 0


def port_mismatch(
    ports: Sequence[HostPort], variables: Mapping[str, str], of_image: Sequence[str] = ()
) -> str:
    """A warning if a PORT variable of the manifest differs from the container's host port, else "".

    of_image: the image's variables, as NAME=value.
    """
    for index, port in enumerate(ports):
        for name in _port_variables(index, port.name):
            if variables.get(name) != str(port.host_port) and f"{name}={variables.get(name)}" not in of_image:
                return (
                    f"the manifest sets {name} to {variables.get(name)}, but on this node port "
                    f"{port.container_port} of the container is {port.host_port}, which probes and Services "
                    f"use: remove {name} from env, and the node sets it"
                )
    return ""


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replaces `$(NAME)` by the variable's value and `$$` by `$`. Unknown names stay as they are."""

    def replace(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        return variables.get(match[1], match[0])

    return _REFERENCE.sub(replace, text)


def unknown_references(text: str, variables: Mapping[str, str]) -> list[str]:
    """The names in `$(NAME)` that are no variables."""
    return [match[1] for match in _REFERENCE.finditer(text) if match[0] != "$$" and match[1] not in variables]


def command_of(container: core.Container, variables: Mapping[str, str]) -> list[str]:
    """The container's command and args, expanded."""
    return [expand(word, variables) for word in (*container.command, *container.args)]


def environment_of(
    pod: core.Pod,
    container: core.Container,
    node: NodeFacts,
    ports: Sequence[HostPort] | None,
    volumes: Mapping[str, str],
    origins: Origins = _NOWHERE,
) -> dict[str, str]:
    """All variables of a container. Later sources override earlier ones, and `env` overrides all.

    volumes: the path of each volume in this container, for VOLUME_<NAME>. ports: None for no HOST and PORT.
    Raises: EnvironmentFailure, NotKnownYet.
    """
    variables = dict(node.base)
    if pod.spec.enableServiceLinks or not pod.spec.HasField("enableServiceLinks"):
        variables.update(origins.services)
    variables.update(origins.masters)
    own = {"HOSTNAME": hostname_of(pod, origins.domain), **_port_values(node, ports)}
    own.update((variable_name("VOLUME_", name), path) for name, path in volumes.items())
    variables.update((name, value) for name, value in own.items() if name not in node.of_image)
    if any(port.host_port != port.container_port for port in ports or ()):
        # The image's own port would not be reached.
        variables.update(_port_values(node, ports))
    for source in container.envFrom:
        variables.update(_env_from(source, origins.configs))
    for entry in container.env:
        if entry.HasField("valueFrom"):
            value = _value_from(pod, container, entry, node, origins)
            if value is None:
                continue
        else:
            value = expand(entry.value, variables)
        variables[entry.name] = value
    return variables


def _port_values(node: NodeFacts, ports: Sequence[HostPort] | None) -> dict[str, str]:
    """HOST, PORT, and the same for each port with a name."""
    variables = {} if ports is None else {"HOST": node.pod_address}
    for index, port in enumerate(ports or ()):
        if index == 0:
            variables["PORT"] = str(port.host_port)
            variables["HOST"] = port.host or node.address
        if port.name:
            variables[variable_name("PORT_", port.name)] = str(port.host_port)
        if port.name and port.host:
            variables[variable_name("HOST_", port.name)] = port.host
    return variables


def _env_from(source: core.EnvFromSource, configs: Lookup) -> dict[str, str]:
    """The variables of an envFrom entry: all keys of a ConfigMap or Secret."""
    reference: core.ConfigMapEnvSource | core.SecretEnvSource
    if source.HasField("configMapRef"):
        kind = CONFIG_MAP
        reference = source.configMapRef
    else:
        kind = SECRET
        reference = source.secretRef
    found = configs(kind, reference.localObjectReference.name)
    if found is None:
        if reference.optional:
            return {}
        raise EnvironmentFailure(f'{kind} "{reference.localObjectReference.name}" not found')
    return {source.prefix + key: _text(kind, found, key) for key in sorted(found.data)}


def _text(kind: str, found: Config, key: str) -> str:
    """A value as text. Bytes that are no UTF-8 survive as surrogates."""
    value = found.data[key]
    text = value.decode("utf-8", "surrogateescape") if isinstance(value, bytes) else value
    return _checked(text, f'{kind} "{found.metadata.name}"', key)


def _checked(text: str, where: str, key: str) -> str:
    if "\0" in text:
        raise EnvironmentFailure(
            f"{where}: the value of {key} has a zero byte, which variables cannot hold: mount it as a volume"
        )
    return text


def _value_from(
    pod: core.Pod, container: core.Container, entry: core.EnvVar, node: NodeFacts, origins: Origins
) -> str | None:
    source = entry.valueFrom
    if source.HasField("fieldRef"):
        return field_value(pod, source.fieldRef.fieldPath, node)
    if source.HasField("resourceFieldRef"):
        return resource_value(pod, container, source.resourceFieldRef, node)
    if source.HasField("configMapKeyRef"):
        return _keyed(CONFIG_MAP, source.configMapKeyRef, origins.configs)
    if source.HasField("secretKeyRef"):
        return _keyed(SECRET, source.secretKeyRef, origins.configs)
    if source.HasField("fileKeyRef"):
        return _file_value(source.fileKeyRef, origins)
    raise EnvironmentFailure(f"env {entry.name}: valueFrom has a source that this node does not support")


def _file_value(reference: core.FileKeySelector, origins: Origins) -> str | None:
    text = origins.files(reference.volumeName, reference.path)
    value = None if text is None else env_file_value(text, reference.key)
    where = f'file {reference.path} of volume "{reference.volumeName}"'
    if value is not None:
        return _checked(value, where, reference.key)
    if reference.optional:
        return None
    raise EnvironmentFailure(f"{where} " + ("not found" if text is None else f"has no key {reference.key}"))


def _keyed(
    kind: str, reference: core.ConfigMapKeySelector | core.SecretKeySelector, configs: Lookup
) -> str | None:
    name = reference.localObjectReference.name
    found = configs(kind, name)
    if found is not None and reference.key in found.data:
        return _text(kind, found, reference.key)
    if reference.optional:
        return None
    if found is None:
        raise EnvironmentFailure(f'{kind} "{name}" not found')
    title = "ConfigMap" if kind == CONFIG_MAP else "Secret"
    raise EnvironmentFailure(
        f"couldn't find key {reference.key} in {title} {found.metadata.namespace}/{name}"
    )


def field_value(pod: core.Pod, path: str, node: NodeFacts) -> str:
    """The value of a fieldRef. Raises: EnvironmentFailure."""
    keyed = _KEYED.match(path)
    if keyed:
        found: str = getattr(pod.metadata, keyed[1]).get(keyed[2], "")
        return found
    values = {
        "metadata.name": pod.metadata.name,
        "metadata.namespace": pod.metadata.namespace,
        "metadata.uid": pod.metadata.uid,
        "spec.nodeName": pod.spec.nodeName or node.name,
        "spec.serviceAccountName": pod.spec.serviceAccountName,
        "status.hostIP": node.address,
        "status.hostIPs": node.address,
        "status.podIP": node.pod_address,
        "status.podIPs": ",".join(node.pod_addresses) or node.address,
    }
    if path not in values:
        raise EnvironmentFailure(f"unsupported fieldPath: {path}: use one of {', '.join(values)}")
    return values[path]


def resource_value(
    pod: core.Pod, container: core.Container, source: core.ResourceFieldSelector, node: NodeFacts
) -> str:
    """The value of a resourceFieldRef in units of its divisor, rounded up.

    container: used if the source names none. Raises: EnvironmentFailure.
    """
    if source.containerName:
        containers = [*pod.spec.initContainers, *pod.spec.containers]
        named = [c for c in containers if c.name == source.containerName]
        if not named:
            raise EnvironmentFailure(f"container {source.containerName} not found")
        container = named[0]
    which, _, resource = source.resource.partition(".")
    if which not in ("limits", "requests") or not resource:
        raise EnvironmentFailure(f"unsupported resource: {source.resource}")
    amount = _amount(getattr(container.resources, which), resource)
    if which == "limits" and not amount.nanos:
        amount = _default_limit(pod, resource, node)
    divisor = parse_quantity(source.divisor.string or "1")
    return str(_divide_up(amount, divisor))


def _default_limit(pod: core.Pod, resource: str, node: NodeFacts) -> Quantity:
    """What stands for a limit that a container lacks: the pod-level limit, or else the node's allocatable."""
    if resource in ("cpu", "memory"):
        pod_level = _amount(pod.spec.resources.limits, resource)
        if pod_level.nanos:
            return pod_level
    if resource == "cpu":
        return quantity_of_milli(node.cpu_millis)
    allocatable = {"memory": node.memory_bytes, "ephemeral-storage": node.storage_bytes}
    return quantity_of_bytes(allocatable.get(resource, 0))


def _amount(quantities: Mapping[str, meta.Quantity], resource: str) -> Quantity:
    return parse_quantity(quantities[resource].string if resource in quantities else "0")


def _divide_up(amount: Quantity, divisor: Quantity) -> int:
    by = divisor.nanos or NANO
    return -(-amount.nanos // by)
