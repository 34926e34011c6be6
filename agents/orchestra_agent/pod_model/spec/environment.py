"""Computes a container's environment variables, and expands `$(NAME)` references in its command.

Some nodes cannot isolate their pods. If a node cannot give pods their own network namespaces, they all use
its IP address, even without `hostNetwork`, and it chooses free ports for them. Without mount namespaces, a
volume cannot appear at its mountPath, and stays at its path on the node. So containers get variables that
Kubernetes lacks:

- HOST and PORT: the IP address and port on which the program should listen for its first containerPort;
- HOST_<NAME> and PORT_<NAME>: the same for named ports;
- VOLUME_<NAME>: the path of each volume in `volumeMounts`.

Source: Kubernetes, "Define Dependent Environment Variables", and third_party/forked/golang/expansion.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.dns import DEFAULT_DOMAIN, hostname_of
from orchestra.objects.pods.references import CONFIG_MAP, SECRET
from orchestra.objects.quantity import NANO, Quantity, parse_quantity, quantity_of_bytes, quantity_of_milli
from orchestra.pb import core, meta
from orchestra_agent.pod_model.spec.configs import Config, ConfigLookup, no_configs

_LABEL_OR_ANNOTATION_PATH = re.compile(r"^metadata\.(labels|annotations)\['([^']*)'\]$")
_INVALID_NAME_CHARACTER = re.compile(r"[^A-Z0-9_]")
_REFERENCE = re.compile(r"\$\$|\$\(([^()]*)\)")


class EnvironmentFailure(OrchestraError):
    """The container cannot start: a variable's source does not exist or has no usable value."""


@dataclass(slots=True)
class NodeFacts:
    """The node's properties from which variables are computed. Each pod gets a copy with its own values."""

    name: str
    # The node's IP address. The agent updates it when the machine's address changes.
    address: str
    # The node's allocatable CPU and memory. The downward API reports them for a container without limits.
    cpu_millis: int
    memory_bytes: int
    # The variables that the container starts from, such as PATH. All other sources override them.
    base: Mapping[str, str]
    # The pod's IP addresses. If there are none, the node's address stands in for them.
    pod_addresses: tuple[str, ...] = ()
    # The variables in `base` that `environment_of` does not replace with its own HOSTNAME, HOST, PORT and so
    # on. For example, a Next.js image sets HOSTNAME=0.0.0.0 as the address to listen on, which must stay.
    kept_image_variables: Mapping[str, str] = field(default_factory=dict)
    # The node's allocatable ephemeral storage.
    storage_bytes: int = 0
    # The node's total memory, including the system's share. Only a container's oom_score_adj depends on it.
    memory_capacity_bytes: int = 0

    @property
    def pod_address(self) -> str:
        """The pod's primary address."""
        return self.pod_addresses[0] if self.pod_addresses else self.address


def _no_files(volume: str, path: str) -> str | None:
    return None


@dataclass(frozen=True, slots=True)
class VariableSources:
    """The sources of environment variables outside the pod's manifest."""

    # The variables for the Services in the pod's namespace, such as WEB_SERVICE_HOST.
    services: Mapping[str, str] = field(default_factory=dict)
    # Looks up the ConfigMaps and Secrets in the pod's namespace.
    configs: ConfigLookup = no_configs
    # Takes a volume's name and a path, and returns the file's text, or None if it does not exist. It may
    # raise EnvironmentFailure.
    files: Callable[[str, str], str | None] = _no_files
    # The variables for the Service `kubernetes`, which are set even if enableServiceLinks is false.
    api_service: Mapping[str, str] = field(default_factory=dict)
    # The cluster's DNS domain.
    domain: str = DEFAULT_DOMAIN


_NO_SOURCES = VariableSources()


@dataclass(frozen=True, slots=True)
class HostPort:
    """A declared containerPort, and the port on which the container really listens for it.

    Unlike Kubernetes' hostPort, the listening port is not always a port of the node.

    Do not reorder the fields: they are saved on disk as a list, and restored by position.
    """

    name: str
    container_port: int
    # The listening port: in the pod's own network namespace if it has one, and otherwise on the node.
    host_port: int
    protocol: str = "TCP"
    # The IP address to listen on, or "" for the node's address.
    host: str = ""
    # Whether `host_port` is the manifest's hostPort, rather than a port that the node has chosen.
    fixed: bool = False


def variable_name(prefix: str, name: str) -> str:
    """Builds the name of a variable: for example, `PORT_` and `http-alt` give `PORT_HTTP_ALT`."""
    return prefix + _INVALID_NAME_CHARACTER.sub("_", name.upper())


def port_variable_names(index: int, name: str) -> list[str]:
    """Returns the names of the variables that hold a port's number. `index` is its position in `ports`."""
    names = ["PORT"] if index == 0 else []
    if name:
        names.append(variable_name("PORT_", name))
    return names


def hardcoded_port(container: core.Container, port: core.ContainerPort) -> int:
    """Returns the containerPort if the program listens on exactly that port, or 0 if the node may choose.

    A container with an image and no `command` runs the image's entrypoint, which is assumed to ignore PORT
    and to listen on the containerPort. The program also listens there if the container's `env` sets PORT or
    PORT_<NAME> to the containerPort.
    """
    if container.image and not container.command:
        return port.containerPort
    return port_if_set_in_env(container, port, port.containerPort)


def port_if_set_in_env(container: core.Container, port: core.ContainerPort, number: int) -> int:
    """Returns `number` if the container's `env` sets this port's PORT or PORT_<NAME> to it, or else 0."""
    names = port_variable_names(list(container.ports).index(port), port.name)
    return number if any(e.name in names and e.value == str(number) for e in container.env) else 0


def port_mismatch(
    ports: Sequence[HostPort], variables: Mapping[str, str], image_env: Sequence[str] = ()
) -> str:
    """Returns a warning if the manifest's PORT or PORT_<NAME> differs from the port's `host_port`, or "".

    `image_env` has the image's variables as NAME=value. A value that comes from there causes no warning.
    """
    for index, port in enumerate(ports):
        for name in port_variable_names(index, port.name):
            value = variables.get(name)
            if value != str(port.host_port) and f"{name}={value}" not in image_env:
                return (
                    f"the manifest sets {name} to {value}, but on this node port "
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
    """Returns the names in `$(NAME)` references that are not defined in `variables`."""
    return [match[1] for match in _REFERENCE.finditer(text) if match[0] != "$$" and match[1] not in variables]


def command_of(container: core.Container, variables: Mapping[str, str]) -> list[str]:
    """Returns the container's command and args, with their references expanded."""
    return [expand(word, variables) for word in (*container.command, *container.args)]


def environment_of(
    pod: core.Pod,
    container: core.Container,
    node: NodeFacts,
    ports: Sequence[HostPort] | None,
    volumes: Mapping[str, str],
    sources: VariableSources = _NO_SOURCES,
) -> dict[str, str]:
    """Returns all environment variables of a container. Later sources override earlier ones; `env` is last.

    `ports` is None if the container should get no HOST and PORT variables. `volumes` has the path at which
    the container sees each volume, by the volume's name.
    Raises: EnvironmentFailure. `sources.configs` raises NotKnownYet if the node has not yet received the
    ConfigMaps or Secrets from the API server, and so cannot tell whether one exists.
    """
    variables = dict(node.base)
    if pod.spec.enableServiceLinks or not pod.spec.HasField("enableServiceLinks"):
        variables.update(sources.services)
    variables.update(sources.api_service)
    generated = {"HOSTNAME": hostname_of(pod, sources.domain), **_port_variables(node, ports)}
    generated.update((variable_name("VOLUME_", name), path) for name, path in volumes.items())
    variables.update(
        (name, value) for name, value in generated.items() if name not in node.kept_image_variables
    )
    if any(port.host_port != port.container_port for port in ports or ()):
        # Probes and Services use the port that the node has chosen, so the program must listen there. These
        # variables therefore override even `kept_image_variables`.
        variables.update(_port_variables(node, ports))
    for source in container.envFrom:
        variables.update(_env_from(source, sources.configs))
    for entry in container.env:
        if entry.HasField("valueFrom"):
            value = _value_from(pod, container, entry, node, sources)
            if value is None:
                continue
        else:
            value = expand(entry.value, variables)
        variables[entry.name] = value
    return variables


def _port_variables(node: NodeFacts, ports: Sequence[HostPort] | None) -> dict[str, str]:
    """Returns HOST and PORT, and for each named port PORT_<NAME> and, if it has a `host`, HOST_<NAME>."""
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


def _env_from(source: core.EnvFromSource, configs: ConfigLookup) -> dict[str, str]:
    """Returns the variables of an envFrom entry, one for each key of a ConfigMap or Secret."""
    reference: core.ConfigMapEnvSource | core.SecretEnvSource
    if source.HasField("configMapRef"):
        kind = CONFIG_MAP
        reference = source.configMapRef
    else:
        kind = SECRET
        reference = source.secretRef
    config = configs(kind, reference.localObjectReference.name)
    if config is None:
        if reference.optional:
            return {}
        raise EnvironmentFailure(f'{kind} "{reference.localObjectReference.name}" not found')
    return {source.prefix + key: _value_as_text(kind, config, key) for key in sorted(config.data)}


def _value_as_text(kind: str, config: Config, key: str) -> str:
    """Returns the value of a key as text. Bytes that are not valid UTF-8 are kept as surrogates."""
    value = config.data[key]
    text = value.decode("utf-8", "surrogateescape") if isinstance(value, bytes) else value
    return _reject_zero_bytes(text, f'{kind} "{config.metadata.name}"', key)


def _reject_zero_bytes(text: str, where: str, key: str) -> str:
    if "\0" in text:
        raise EnvironmentFailure(
            f"{where}: the value of {key} has a zero byte, which variables cannot hold: mount it as a volume"
        )
    return text


def _value_from(
    pod: core.Pod, container: core.Container, entry: core.EnvVar, node: NodeFacts, sources: VariableSources
) -> str | None:
    source = entry.valueFrom
    if source.HasField("fieldRef"):
        return field_value(pod, source.fieldRef.fieldPath, node)
    if source.HasField("resourceFieldRef"):
        return resource_value(pod, container, source.resourceFieldRef, node)
    if source.HasField("configMapKeyRef"):
        return _key_ref_value(CONFIG_MAP, source.configMapKeyRef, sources.configs)
    if source.HasField("secretKeyRef"):
        return _key_ref_value(SECRET, source.secretKeyRef, sources.configs)
    if source.HasField("fileKeyRef"):
        return _file_value(source.fileKeyRef, sources)
    raise EnvironmentFailure(f"env {entry.name}: valueFrom has a source that this node does not support")


def _file_value(reference: core.FileKeySelector, sources: VariableSources) -> str | None:
    from orchestra_agent.pod_model.spec.env_file import env_file_value

    text = sources.files(reference.volumeName, reference.path)
    value = None if text is None else env_file_value(text, reference.key)
    where = f'file {reference.path} of volume "{reference.volumeName}"'
    if value is not None:
        return _reject_zero_bytes(value, where, reference.key)
    if reference.optional:
        return None
    raise EnvironmentFailure(f"{where} " + ("not found" if text is None else f"has no key {reference.key}"))


def _key_ref_value(
    kind: str, reference: core.ConfigMapKeySelector | core.SecretKeySelector, configs: ConfigLookup
) -> str | None:
    name = reference.localObjectReference.name
    config = configs(kind, name)
    if config is not None and reference.key in config.data:
        return _value_as_text(kind, config, reference.key)
    if reference.optional:
        return None
    if config is None:
        raise EnvironmentFailure(f'{kind} "{name}" not found')
    kind_name = "ConfigMap" if kind == CONFIG_MAP else "Secret"
    raise EnvironmentFailure(
        f"couldn't find key {reference.key} in {kind_name} {config.metadata.namespace}/{name}"
    )


def field_value(pod: core.Pod, path: str, node: NodeFacts) -> str:
    """Returns the value of a fieldRef. Raises: EnvironmentFailure."""
    match = _LABEL_OR_ANNOTATION_PATH.match(path)
    if match:
        value: str = getattr(pod.metadata, match[1]).get(match[2], "")
        return value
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
    """Returns the value of a resourceFieldRef in units of its divisor, rounded up.

    `container` is used if the reference has no containerName. Raises: EnvironmentFailure.
    """
    if source.containerName:
        containers = [*pod.spec.initContainers, *pod.spec.containers]
        named = [c for c in containers if c.name == source.containerName]
        if not named:
            raise EnvironmentFailure(f"container {source.containerName} not found")
        container = named[0]
    section, _, resource = source.resource.partition(".")
    if section not in ("limits", "requests") or not resource:
        raise EnvironmentFailure(f"unsupported resource: {source.resource}")
    amount = _amount(getattr(container.resources, section), resource)
    if section == "limits" and not amount.nanos:
        amount = _default_limit(pod, resource, node)
    divisor = parse_quantity(source.divisor.string or "1")
    return str(_divide_up(amount, divisor))


def _default_limit(pod: core.Pod, resource: str, node: NodeFacts) -> Quantity:
    """Returns the default for a container's missing limit: the pod-level limit, or the node's allocatable."""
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
    divisor_nanos = divisor.nanos or NANO
    return -(-amount.nanos // divisor_nanos)
