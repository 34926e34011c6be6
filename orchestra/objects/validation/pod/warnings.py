"""Finds mistakes in pod specs that are valid, but will not work as their author probably expects.

Source: Kubernetes, pkg/api/pod/warnings.go.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from orchestra.base.errors import Violation
from orchestra.objects.pods import restrictions
from orchestra.objects.pods.capabilities import CAPABILITIES, normalize_capability
from orchestra.objects.pods.dns import is_single_word
from orchestra.objects.pods.token_volume import encode_for_cache
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.validation.addresses import ip_warnings
from orchestra.objects.validation.deprecations import (
    deprecated_annotation_warnings,
    node_label_warnings,
    unavailable_volume_warning,
)
from orchestra.objects.validation.violations import WarningWithoutPath
from orchestra.pb import core, meta

_BYTE_RESOURCES = ("memory", "ephemeral-storage", "storage")
# The volume types, projection sources and emptyDir media that Orchestra's nodes support.
_SUPPORTED_VOLUMES = (
    "csi",
    "emptyDir",
    "hostPath",
    "configMap",
    "secret",
    "downwardAPI",
    "projected",
    "image",
    "persistentVolumeClaim",
    "ephemeral",
    "nfs",
)
_SUPPORTED_MEDIA = ("", "Memory", "HugePages")
# The size of the largest encoded spec for which `_has_warnings` caches its result.
_CACHED_BYTES_MAX = 16 << 10
# A port is compared with at most this many earlier ones of the same number and protocol, to limit the work.
_PORTS_COMPARED_MAX = 16


def template_warnings(template: core.Pod | core.PodTemplateSpec, path: str) -> Iterator[Violation]:
    """Yields the warnings about a pod (`path` is ""), or about the pod template at `path`."""
    prefix = f"{path}." if path else ""
    yield from deprecated_annotation_warnings(template, f"{prefix}metadata.annotations")
    for key, warning in restrictions.ignored_annotations(template):
        yield Violation(f"{prefix}metadata.annotations[{key}]", warning)
    # The name of the ServiceAccount token volume has a random suffix, which would give each pod a different
    # cache key.
    data = encode_for_cache(template.spec)
    if len(data) > _CACHED_BYTES_MAX or _has_warnings(data):
        yield from _spec_warnings(template.spec, f"{prefix}spec")


@lru_cache(maxsize=64)
def _has_warnings(data: bytes) -> bool:
    """Whether an encoded spec has warnings. It is cached, because the pods of a template have equal specs."""
    return any(_spec_warnings(core.PodSpec.FromString(data), ""))


def _spec_warnings(spec: core.PodSpec, path: str) -> Iterator[Violation]:
    for index, volume in enumerate(spec.volumes):
        yield from _volume_warnings(volume, f"{path}.volumes[{index}]")
    yield from _fractional_amount_warnings(spec.overhead, f"{path}.overhead")
    container_names = {container.name for container in (*spec.initContainers, *spec.containers)}
    for field, containers in (("initContainers", spec.initContainers), ("containers", spec.containers)):
        for index, container in enumerate(containers):
            item_path = f"{path}.{field}[{index}]"
            if container.image != container.image.strip():
                yield Violation(
                    f"{item_path}.image", "no pod can be created: it begins or ends with whitespace"
                )
            yield from _environment_warnings(container, item_path, container_names)
            yield from fractional_byte_warnings(container.resources, f"{item_path}.resources")
            yield from _security_warnings(spec, container, item_path)
            yield from _handler_warnings(container, item_path)
    yield from _port_warnings(spec, path)
    yield from _scheduling_warnings(spec, path)
    yield from _name_and_dns_warnings(spec, path)
    if spec.terminationGracePeriodSeconds < 0:
        message = "must be >= 0; negative values are invalid and will be treated as 1"
        yield Violation(f"{path}.terminationGracePeriodSeconds", message)
    for field, warning in restrictions.ignored_in_pod(spec):
        yield Violation(f"{path}.{field}", warning)


def _handler_warnings(container: core.Container, path: str) -> Iterator[Violation]:
    """Warns of the protocols for probes and hooks that nodes do not speak."""
    only_http1 = "it is ignored: nodes send the request with HTTP/1.1"
    for name in ("livenessProbe", "readinessProbe", "startupProbe"):
        if container.HasField(name):
            handler = getattr(container, name).handler
            if handler.httpGet.protocol not in ("", "HTTP1"):
                yield Violation(f"{path}.{name}.httpGet.protocol", only_http1)
            if handler.grpc.mode not in ("", "Plaintext"):
                yield Violation(f"{path}.{name}.grpc.mode", "it is ignored: nodes connect without TLS")
    if container.HasField("lifecycle"):
        for name in ("postStart", "preStop"):
            if getattr(container.lifecycle, name).httpGet.protocol not in ("", "HTTP1"):
                yield Violation(f"{path}.lifecycle.{name}.httpGet.protocol", only_http1)


def _port_warnings(spec: core.PodSpec, path: str) -> Iterator[Violation]:
    by_number: dict[tuple[int, str], list[tuple[str, core.ContainerPort]]] = {}
    by_name: dict[str, str] = {}
    for field in ("initContainers", "containers"):
        for index, container in enumerate(getattr(spec, field)):
            for port_index, port in enumerate(container.ports):
                field_path = f"{path}.{field}[{index}].ports[{port_index}]"
                protocol = port.protocol or "TCP"
                if port.hostIP and not port.hostPort:
                    numbers = f"HostPort:0 ContainerPort:{port.containerPort}"
                    formatted = f"{{Name:{port.name} {numbers} Protocol:{protocol} HostIP:{port.hostIP}}}"
                    yield Violation(field_path, f"hostIP set without hostPort: {formatted}")
                earlier = by_number.setdefault((port.containerPort, protocol), [])
                for other_path, other in earlier[:_PORTS_COMPARED_MAX]:
                    if clash := _port_clash(port, other):
                        yield Violation(field_path, f"{clash} port definition with {other_path}")
                earlier.append((field_path, port))
                first = by_name.setdefault(port.name, field_path)
                if port.name and first != field_path:
                    consequence = f"services and probes that select ports by name will use {first}"
                    yield Violation(
                        field_path, f'duplicate port name "{port.name}" with {first}, {consequence}'
                    )


def _port_clash(port: core.ContainerPort, other: core.ContainerPort) -> str:
    """Returns the adjective for a conflict between two ports with the same number and protocol, or ""."""
    if port.hostIP == other.hostIP and port.hostPort == other.hostPort:
        return "duplicate"
    if not port.hostPort or not other.hostPort:
        return "overlapping"
    if port.hostPort == other.hostPort and not (port.hostIP and other.hostIP):
        return "dangerously ambiguous"
    return ""


def _volume_warnings(volume: core.Volume, path: str) -> Iterator[Violation]:
    source = volume.volumeSource
    for field, _ in source.ListFields():
        if field.name not in _SUPPORTED_VOLUMES:
            yield unavailable_volume_warning(path, field.name)
    yield from _overlap_warnings(volume, path)
    claim = source.ephemeral.volumeClaimTemplate.spec
    yield from fractional_byte_warnings(
        claim.resources, f"{path}.ephemeral.volumeClaimTemplate.spec.resources"
    )
    if source.emptyDir.medium not in _SUPPORTED_MEDIA and not source.emptyDir.medium.startswith("HugePages-"):
        message = f'no node has the medium "{source.emptyDir.medium}": leave it out, or use Memory'
        yield Violation(f"{path}.emptyDir.medium", message)
    for index, part in enumerate(source.projected.sources):
        if not part.ListFields():
            yield WarningWithoutPath(
                f"{path}.projected.sources[{index}]",
                f'volume "{volume.name}" (Projected) has no sources provided',
            )


def _environment_warnings(
    container: core.Container, path: str, container_names: set[str]
) -> Iterator[Violation]:
    seen = set[str]()
    for index, variable in enumerate(container.env):
        item_path = f"{path}.env[{index}]"
        reference = f"$({variable.name})"
        # Do not warn of a second definition that extends the first, such as PATH=$(PATH):/opt.
        if variable.name in seen and (reference not in variable.value or reference == variable.value):
            message = f'hides previous definition of "{variable.name}", which may be dropped when using apply'
            yield Violation(item_path, message)
        seen.add(variable.name)
        referenced = variable.valueFrom.resourceFieldRef.containerName
        if referenced and referenced not in container_names:
            yield Violation(
                f"{item_path}.valueFrom.resourceFieldRef.containerName",
                f'the pod has no container "{referenced}"',
            )


def fractional_byte_warnings(
    resources: core.ResourceRequirements | core.VolumeResourceRequirements, path: str
) -> Iterator[Violation]:
    """Warns of fractional numbers of bytes, such as `memory: 100m` where 100M is meant."""
    yield from _fractional_amount_warnings(resources.limits, f"{path}.limits")
    yield from _fractional_amount_warnings(resources.requests, f"{path}.requests")


def _is_fractional(quantity: str) -> bool:
    try:
        return parse_quantity(quantity).milli() % 1000 != 0
    except ValueError:
        # A stored object may have a malformed quantity.
        return False


def _fractional_amount_warnings(amounts: Mapping[str, meta.Quantity], path: str) -> Iterator[Violation]:
    for name in _BYTE_RESOURCES:
        if name in amounts and _is_fractional(amounts[name].string):
            message = f'fractional byte value "{amounts[name].string}" is invalid, must be an integer'
            yield Violation(f"{path}[{name}]", message)


def _security_warnings(spec: core.PodSpec, container: core.Container, path: str) -> Iterator[Violation]:
    container_context = container.securityContext
    pod_context = spec.securityContext
    run_as_non_root = (
        container_context.runAsNonRoot
        if container_context.HasField("runAsNonRoot")
        else pod_context.runAsNonRoot
    )
    context = container_context if container_context.HasField("runAsUser") else pod_context
    if run_as_non_root and context.HasField("runAsUser") and context.runAsUser == 0:
        message = "the container may not run as root, and runAsUser is 0: it cannot start"
        yield Violation(f"{path}.securityContext", message)
    for field, warning in restrictions.ignored_in_container(container):
        yield Violation(f"{path}.{field}", warning)
    # An unknown capability keeps a container without an image from starting, but is ignored for a container
    # with an image.
    effect = "it has no effect" if container.image else "the container cannot start"
    for list_name, capabilities in (
        ("add", container_context.capabilities.add),
        ("drop", container_context.capabilities.drop),
    ):
        for index, name in enumerate(capabilities):
            if normalize_capability(name) not in (*CAPABILITIES, "ALL"):
                item_path = f"{path}.securityContext.capabilities.{list_name}[{index}]"
                yield Violation(item_path, f'unknown capability "{name}": {effect}')


def _scheduling_warnings(spec: core.PodSpec, path: str) -> Iterator[Violation]:
    yield from node_label_warnings(spec, path)
    for term_path, term in _pod_selecting_terms(spec, path):
        if not term.HasField("labelSelector"):
            yield Violation(f"{term_path}.labelSelector", "a null labelSelector results in matching no pod")
    if spec.os.name == "windows":
        yield Violation(f"{path}.os.name", "every node runs Linux, and refuses the pod")


def _pod_selecting_terms(
    spec: core.PodSpec, path: str
) -> Iterator[tuple[str, core.TopologySpreadConstraint | core.PodAffinityTerm]]:
    for index, constraint in enumerate(spec.topologySpreadConstraints):
        yield f"{path}.topologySpreadConstraints[{index}]", constraint
    for field in ("podAffinity", "podAntiAffinity"):
        affinity = getattr(spec.affinity, field)
        field_path = f"{path}.affinity.{field}"
        for index, term in enumerate(affinity.requiredDuringSchedulingIgnoredDuringExecution):
            yield f"{field_path}.requiredDuringSchedulingIgnoredDuringExecution[{index}]", term
        for index, weighted in enumerate(affinity.preferredDuringSchedulingIgnoredDuringExecution):
            term_path = (
                f"{field_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}].podAffinityTerm"
            )
            yield term_path, weighted.podAffinityTerm


def _name_and_dns_warnings(spec: core.PodSpec, path: str) -> Iterator[Violation]:
    for field, key in (("hostAliases", "ip"), ("imagePullSecrets", "name")):
        seen = set[str]()
        for index, item in enumerate(getattr(spec, field)):
            value = getattr(item, key)
            field_path = f"{path}.{field}[{index}].{key}"
            if not value:
                yield Violation(field_path, f'invalid empty {key} ""')
            if value in seen:
                yield Violation(field_path, f'duplicate {key} "{value}"')
            seen.add(value)
    for index, alias in enumerate(spec.hostAliases):
        yield from ip_warnings(alias.ip, f"{path}.hostAliases[{index}].ip")
    for index, server in enumerate(spec.dnsConfig.nameservers):
        yield from ip_warnings(server, f"{path}.dnsConfig.nameservers[{index}]")
    for index, option in enumerate(spec.dnsConfig.options):
        if option.name and not is_single_word(option.name + option.value):
            yield Violation(f"{path}.dnsConfig.options[{index}]", "it is ignored, because it has whitespace")


class _File(NamedTuple):
    path: str
    # In a projected volume, the source that provides the file. Otherwise "".
    source: str = ""

    def __str__(self) -> str:
        return f'"{self.path}" ({self.source})' if self.source else f'"{self.path}"'


def _overlap_warnings(volume: core.Volume, path: str) -> Iterator[Violation]:
    """Warns of each pair of files whose paths are equal, or of which one is a parent folder of the other.

    The texts are those of Kubernetes' pkg/api/pod/warnings.go.

    `path` is the volume's field path in the pod, such as `spec.volumes[0]`.
    """
    source = volume.volumeSource
    for description, files in (
        (f'ConfigMap "{source.configMap.localObjectReference.name}"', _files(source.configMap.items)),
        (f'Secret "{source.secret.secretName}"', _files(source.secret.items)),
        ("DownwardAPI", _files(source.downwardAPI.items)),
        ("Projected", _projected_files(source.projected)),
    ):
        for later, earlier in _overlaps(files):
            pair = f"{later} with {earlier}"
            yield WarningWithoutPath(
                path, f'volume "{volume.name}" ({description}): overlapping paths: {pair}'
            )


def _files(items: Iterable[core.KeyToPath | core.DownwardAPIVolumeFile], source: str = "") -> Iterator[_File]:
    return (_File(item.path.rstrip("/"), source) for item in items)


def _projected_files(projected: core.ProjectedVolumeSource) -> Iterator[_File]:
    for part in projected.sources:
        yield from _files(part.configMap.items, f'ConfigMap "{part.configMap.localObjectReference.name}"')
        yield from _files(part.secret.items, f'Secret "{part.secret.localObjectReference.name}"')
        yield from _files(part.downwardAPI.items, "DownwardAPI")
        yield _File(part.serviceAccountToken.path.rstrip("/"), "ServiceAccountToken")
        bundle = part.clusterTrustBundle
        yield _File(bundle.path.rstrip("/"), f'ClusterTrustBundle "{bundle.name or bundle.signerName}"')
        certificate = part.podCertificate
        yield _File(certificate.certificateChainPath.rstrip("/"), "PodCertificate chain")
        yield _File(certificate.keyPath.rstrip("/"), "PodCertificate key")
        yield _File(certificate.credentialBundlePath.rstrip("/"), "PodCertificate credential bundle")


def _overlaps(files: Iterable[_File]) -> Iterator[tuple[_File, _File]]:
    """Yields each overlapping pair, with the later file first. It avoids comparing all pairs."""
    # By path with a trailing slash: the files at that path, each with its position in `files`.
    files_by_path: defaultdict[str, list[tuple[int, _File]]] = defaultdict(list)
    for number, file in enumerate(files):
        if file.path:
            files_by_path[f"{file.path}/"].append((number, file))
    # In sorted order, a folder is directly followed by everything in it. So this stack holds the current
    # path and all of its ancestors that are paths of files too.
    ancestors: list[str] = []
    for path in sorted(files_by_path):
        while ancestors and not path.startswith(ancestors[-1]):
            ancestors.pop()
        ancestors.append(path)
        for entry in files_by_path[path]:
            for ancestor in ancestors:
                for ancestor_entry in files_by_path[ancestor]:
                    # Entries compare by position. A pair with equal paths is reported once, not twice.
                    if ancestor != path or ancestor_entry < entry:
                        yield max(entry, ancestor_entry)[1], min(entry, ancestor_entry)[1]
