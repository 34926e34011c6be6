"""Validates the annotation with Docker options against a pod's spec."""

import posixpath
from collections.abc import Iterator

from orchestra.objects.pods.docker_options import (
    DOMAIN_NAME_SYSCTL,
    ContainerOptions,
    InvalidOptions,
    parse_options,
    sysctls_of,
)
from orchestra.objects.pods.isolation import DOCKER_OPTIONS, IPC_SYSCTLS
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# The types of volumes that can get an image's files.
_WRITABLE_VOLUME_TYPES = ("emptyDir", "ephemeral", "hostPath", "nfs", "persistentVolumeClaim")
# An error shows this much of the annotation's value.
_EXCERPT_CHARACTERS = 40


def validate_docker_options(errors: FieldErrors, text: str, spec: core.PodSpec, path: str) -> None:
    """Checks the annotation's value `text`. `path` is that of the annotations."""
    try:
        problems = list(_problems(parse_options(text), spec))
    except InvalidOptions as error:
        problems = [str(error)]
    excerpt = text if len(text) <= _EXCERPT_CHARACTERS else f"{text[:_EXCERPT_CHARACTERS]}..."
    for problem in problems:
        errors.invalid(f"{path}[{DOCKER_OPTIONS}]", excerpt, problem)


def _problems(options_by_container: dict[str, ContainerOptions], spec: core.PodSpec) -> Iterator[str]:
    containers = {each.name: each for each in (*spec.initContainers, *spec.containers)}
    writable_volumes = {
        volume.name
        for volume in spec.volumes
        if any(field.name in _WRITABLE_VOLUME_TYPES for field, _ in volume.volumeSource.ListFields())
    }
    # All containers share the pod's namespaces, and so its sysctls.
    sysctls = {each.name.replace("/", "."): each.value for each in spec.securityContext.sysctls}
    has_host_uts = any(options.get("hostUts") for options in options_by_container.values())
    for name, options in options_by_container.items():
        if name not in containers:
            yield f"the pod has no container {name[:100]!a}"
            continue
        for problem in _mount_problems(options, containers[name], writable_volumes):
            yield f"{name}.{problem}"
        if "hostname" in options and (has_host_uts or not spec.hostNetwork):
            yield f"{name}: hostname is only for a pod with hostNetwork, and without hostUts"
        if options.get("hostUts") and has_user_namespace(spec):
            yield f"{name}: hostUts may not be set when hostUsers is false"
        for sysctl, value in sysctls_of(options).items():
            if spec.hostNetwork and sysctl.startswith("net."):
                yield f"{name}: {sysctl} may not be set when hostNetwork is true"
            elif has_host_uts and sysctl == DOMAIN_NAME_SYSCTL:
                yield f"{name}: {sysctl} may not be set when hostUts is true"
            elif spec.hostIPC and sysctl.startswith(IPC_SYSCTLS):
                yield f"{name}: {sysctl} may not be set when hostIPC is true"
            elif sysctls.setdefault(sysctl, value) != value:
                yield f"{name}: {sysctl} has another value elsewhere in the pod, whose containers share it"


def _mount_problems(
    options: ContainerOptions, container: core.Container, writable_volumes: set[str]
) -> Iterator[str]:
    mounted = {mount.name for mount in container.volumeMounts}
    for volume in options.get("populate", ()):
        if volume not in mounted:
            yield f'populate: the container mounts no volume "{volume}"'
        elif volume not in writable_volumes:
            yield f'populate: the volume "{volume}" must be one of {", ".join(_WRITABLE_VOLUME_TYPES)}'
    targets = {_normalized(mount.mountPath) for mount in container.volumeMounts}
    for index, tmpfs in enumerate(options.get("tmpfs", ())):
        target = _normalized(tmpfs["target"])
        if target in targets:
            yield f"tmpfs[{index}]: something else is mounted at {target}"
        targets.add(target)


def _normalized(path: str) -> str:
    return posixpath.normpath(f"/{path.lstrip('/')}")
