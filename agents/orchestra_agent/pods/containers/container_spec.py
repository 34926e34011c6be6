"""Builds the runtime's description of a container from its manifest."""

import os
from collections.abc import Sequence
from dataclasses import field, replace
from pathlib import Path

from orchestra.base import service_account_files
from orchestra.base.records import dataclass
from orchestra.objects.pods.isolation import DEVICES, NODE_FILES, is_confined
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import core
from orchestra_agent.images.contract import ONLY_FOLDERS, ImageConfig, stands_on_node
from orchestra_agent.node import user_ids
from orchestra_agent.pod_model.spec import image_settings
from orchestra_agent.pod_model.spec.environment import (
    EnvironmentFailure,
    HostPort,
    NodeFacts,
    Origins,
    command_of,
    environment_of,
)
from orchestra_agent.pod_model.spec.resources import container_limits, oom_score
from orchestra_agent.pod_model.spec.security import RUNTIME_DEFAULT, UNCONFINED, SecurityFailure, security_of
from orchestra_agent.pods.containers.node_programs import shown_paths
from orchestra_agent.pods.containers.pod_images import ContainerImages
from orchestra_agent.pods.containers.termination_message import VARIABLE, make_message_file
from orchestra_agent.runtime.contract import ContainerSpec, Root, Security, VolumeMount
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.files.subpath import make_subpath
from orchestra_agent.volumes.mounts import devices_of, mounts_of, volume_paths


@dataclass(frozen=True, slots=True)
class StartContext:
    """What a container needs from its node. spawner_root: see Runtime."""

    settings: AgentSettings
    node: NodeFacts
    isolation: str
    directory: PodDirectory
    spawner_root: str = ""
    origins: Origins = field(default_factory=Origins)
    # The files of the pod's ServiceAccount.
    account: Path | None = None
    images: ContainerImages = field(default_factory=ContainerImages)
    why_no_images: str = ""


def _with_base_variables(pod: core.Pod, context: StartContext, security: Security) -> NodeFacts:
    base = dict(context.node.base)
    image = context.images.image
    if security.user is not None or security.image_user:
        # The spawner sets the user's, from the container's /etc/passwd.
        base.pop("HOME", None)
    if image is None:
        return replace(context.node, base=base)
    base = image_settings.image_variables(image, base)
    if security.of_image and pod.spec.hostNetwork:
        base.setdefault("HOSTNAME", os.uname().nodename)
    return replace(context.node, base=base, of_image=image_settings.kept_variables(image, base))


def _root(pod: core.Pod, images: ContainerImages) -> Root:
    if images.image is not None and not stands_on_node(images.image):
        return Root("image", images.layers, images.image.config.volumes)
    if is_confined(pod) or is_proxy(pod):
        return Root("programs", images.layers, shown=shown_paths())
    return Root("live" if pod.metadata.annotations.get(NODE_FILES) == "live" else "node", images.layers)


def _security(pod: core.Pod, container: core.Container, image_user: str, *, of_image: bool) -> Security:
    """With subordinate ids an image has users as under root. On the node's files the agent's user stays."""
    user = 0 if of_image and user_ids.own.count else user_ids.machine_user()
    found = security_of(pod, container, user, image_user, of_image=of_image)
    if of_image and 0 < user_ids.own.count <= (last := max(found.user or 0, found.group or 0, *found.groups)):
        raise SecurityFailure(
            f"the container needs the id {last}, and /etc/subuid and /etc/subgid give this node's agent only "
            f"those up to {user_ids.own.count - 1}"
        )
    # The user's groups on the machine have no ids in the namespace: they can be kept, but not asked for.
    needs_own_groups = (found.devices and not found.groups) or (not of_image and found.user is None)
    return replace(found, keeps_groups=True) if user_ids.own.count and needs_own_groups else found


def container_spec(
    pod: core.Pod,
    container: core.Container,
    name: str,
    context: StartContext,
    ports: Sequence[HostPort] | None,
    target: str = "",
) -> ContainerSpec:
    """Builds the description of a run. name: the run's. target: the run whose PID namespace it joins, or "".

    Raises: EnvironmentFailure, VolumeFailure, NotKnownYet, OSError.
    """
    mounted = context.isolation == "namespaces"
    image = context.images.image
    config = image.config if image is not None else ImageConfig()
    root = _root(pod, context.images)
    security = _security(pod, container, config.user, of_image=root.base == "image")
    check_node_has(security, context.settings.data_dir)
    node = _with_base_variables(pod, context, security)
    if node.of_image and ports is not None and node.pod_address != node.address:
        variables = {"HOST": image_settings.listening_address(container, node.pod_address), **node.base}
        node = replace(node, base=variables, of_image=variables)
    plain = environment_of(pod, container, node, ports, {}, context.origins)
    in_image = image is not None and not stands_on_node(image)
    mounts = mounts_of(
        pod,
        container,
        context.directory,
        plain,
        context.spawner_root,
        context.images.volumes,
        in_image=in_image,
    )
    paths = volume_paths(container, mounts, mounted=mounted)
    for volume, device in devices_of(pod, container, context.directory).items():
        mounts.append(device)
        paths[volume] = device.target if mounted else device.source
    environment = environment_of(pod, container, node, ports, paths, context.origins)
    run = int(name.rpartition("/")[2])
    message_path, message_mounts = make_message_file(container, context.directory, run, mounted=mounted)
    environment.setdefault(VARIABLE, message_path)
    # Kubernetes mounts the token when a pod is created, so that an ephemeral container has none.
    late = (each.ephemeralContainerCommon.name for each in pod.spec.ephemeralContainers)
    is_late = in_image and container.name in late
    if context.account is not None and not is_late and not (mounted and _covers_account(mounts, in_image)):
        source = str(context.account)
        mounts.append(VolumeMount(source, service_account_files.MOUNT_PATH, True, source, kind="token"))
        environment.setdefault(
            service_account_files.FOLDER_VARIABLE, service_account_files.MOUNT_PATH if mounted else source
        )
    argv = image_settings.with_image_command(container, config, command_of(container, environment))
    if not argv:
        why = context.why_no_images or "its image has none either"
        advice = ": set command" * (why != ONLY_FOLDERS)
        raise EnvironmentFailure(f"container {container.name} has no command, and {why}{advice}")
    default = context.settings.working_directory if image is None else config.working_dir or "/"
    directory = container.workingDir or default
    if not directory:
        directory = str(context.directory.work(container.name))
        os.makedirs(directory, exist_ok=True)
        if security.user is not None and os.geteuid() == 0:
            os.chown(directory, security.user, -1 if security.group is None else security.group)
        # Mounted, because the agent's data directory is hidden from containers.
        mounts.append(VolumeMount(directory, directory, False, directory))
    elif not mounted:
        directory = _in_volume(directory, mounts)
    return ContainerSpec(
        name,
        pod.metadata.uid,
        argv,
        environment,
        directory,
        str(context.directory.log(container.name, run)),
        (*mounts, *message_mounts) if mounted else (),
        str(context.directory.scratch),
        context.settings.log_bytes_max,
        context.settings.log_files_max,
        container_limits(pod, container),
        oom_score(pod, container, context.node.memory_capacity_bytes or context.node.memory_bytes),
        stdin=container.stdin,
        tty=container.tty,
        target=target,
        security=security,
        root=root,
    )


def _covers_account(mounts: Sequence[VolumeMount], in_image: bool) -> bool:
    """Whether a volume is at the place of the token. Without an image, also one above it but an emptyDir."""
    for mount in mounts:
        target = os.path.normpath(f"/{mount.target.lstrip('/')}").rstrip("/")
        if in_image and target != service_account_files.MOUNT_PATH:
            continue
        for path in (service_account_files.MOUNT_PATH, service_account_files.MOUNT_PATH.removeprefix("/var")):
            if path == target or (path.startswith(f"{target}/") and mount.kind not in ("disk", "memory")):
                return True
    return False


def _in_volume(directory: str, mounts: Sequence[VolumeMount]) -> str:
    """Without mounts: the real path of a working directory that is in a volume. Creates it.

    Raises: VolumeFailure, OSError.
    """
    for mount in sorted(mounts, key=lambda mount: len(mount.target), reverse=True):
        target = mount.target.rstrip("/")
        if f"{directory}/".startswith(f"{target}/"):
            below = directory.removeprefix(target).strip("/")
            make_subpath(mount.source, below)
            return f"{mount.source}/{below}" if below else mount.source
    return directory


def check_node_has(security: Security, data_dir: Path) -> None:
    """Checks that the node has the container's devices and seccomp profile. Raises: SecurityFailure."""
    for path in security.devices:
        if not os.path.exists(path):
            raise SecurityFailure(f"annotation {DEVICES}: this node has no {path}")
    profile = data_dir / security.seccomp
    if security.seccomp not in (UNCONFINED, RUNTIME_DEFAULT) and not profile.exists():
        raise SecurityFailure(f"seccompProfile: this node has no {profile}")
