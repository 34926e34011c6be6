"""Builds the `ContainerSpec` from which the container runtime starts a container, out of the pod's spec.

Orchestra runs containers in more ways than Kubernetes does:

- The root file system may be an image, or some of the node's own files: see `node_view`.
- On a node without Linux namespaces, containers are plain processes and nothing can be mounted for them.
  Environment variables then give them the real paths of their volumes.
- The agent may be an unprivileged user. If /etc/subuid and /etc/subgid give that user ranges of ids, the
  agent runs in a user namespace.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from orchestra.base import service_account_files
from orchestra.objects.pods.isolation import DEVICES_ANNOTATION, DOCKER_OPTIONS, NODE_FILES, is_confined
from orchestra.objects.pods.phases import AWAIT_ATTACH, AWAIT_ATTACH_SECONDS
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.images.contract import ONLY_PUSHED_FOLDERS_MESSAGE, ImageConfig, is_pushed_folder
from orchestra_agent.node import user_ids
from orchestra_agent.pod_model.spec import image_settings
from orchestra_agent.pod_model.spec.environment import (
    EnvironmentFailure,
    HostPort,
    NodeFacts,
    VariableSources,
    command_of,
    environment_of,
)
from orchestra_agent.pod_model.spec.resources import container_limits, oom_score
from orchestra_agent.pod_model.spec.security import RUNTIME_DEFAULT, UNCONFINED, SecurityFailure, security_of
from orchestra_agent.pods.containers.pod_images import ContainerImages
from orchestra_agent.pods.containers.termination_message import TERMINATION_LOG_VARIABLE, make_message_file
from orchestra_agent.runtime.contract import ContainerSpec, Root, Security, VolumeMount
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.files.subpath import make_subpath
from orchestra_agent.volumes.mounts import devices_of, mounts_of, volume_paths

# `compose up` opens a log only after the container has started, and must get its first lines.
_COMPOSE_FOLLOWER_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class StartContext:
    """The inputs for a container's start that do not come from the pod's spec."""

    settings: AgentSettings
    node: NodeFacts
    # `namespaces` if containers get Linux namespaces, or `host` if they are plain processes.
    isolation: str
    directory: PodDirectory
    # The spawner may mount volumes in a mount namespace of its own. Then this is the path at which the agent
    # sees that namespace's "/", such as "/proc/self/fd/7". Else it is "".
    spawner_root: str = ""
    variable_sources: VariableSources = field(default_factory=VariableSources)
    # The directory with the token and other files of the pod's ServiceAccount, or None if it gets none.
    service_account_dir: Path | None = None
    images: ContainerImages = field(default_factory=ContainerImages)
    # Why this node cannot run images, or "" if it can.
    why_no_images: str = ""
    # Whether the container runs an image and has Docker options. It then gets none of Orchestra's variables.
    is_docker: bool = False
    # As in WorkerContext.
    namespace_denial: str = ""


def _with_base_variables(pod: core.Pod, context: StartContext, security: Security) -> NodeFacts:
    """Returns a copy of `context.node` with this container's default variables, from the image or the node.

    `kept_image_variables` is empty without an image, and for an image that `orchestra push` has built.
    """
    base = dict(context.node.base)
    image = context.images.image
    if security.user is not None or security.image_user:
        # The securityContext or the image names a user. The runtime takes that user's HOME from /etc/passwd.
        base.pop("HOME", None)
    if image is None:
        return replace(context.node, base=base)
    base = image_settings.image_variables(image, base)
    if security.of_image and pod.spec.hostNetwork:
        base.setdefault("HOSTNAME", os.uname().nodename)
    return replace(context.node, base=base, kept_image_variables=image_settings.kept_variables(image, base))


def _root(pod: core.Pod, images: ContainerImages) -> Root:
    """Chooses the base of the container's root file system. `node_view` decides on the node's files in it."""
    if images.image is not None and not is_pushed_folder(images.image):
        return Root("image", images.layers, images.image.config.volumes)
    if images.image is not None or is_confined(pod) or is_ingress_proxy(pod):
        return Root("programs", images.layers)
    # The container sees the node's files, by default through a writable overlay ("node"). If the pod's
    # annotation NODE_FILES is "live", they are read-only instead, and later changes on the node show at once.
    return Root("live" if pod.metadata.annotations.get(NODE_FILES) == "live" else "node")


def _security(pod: core.Pod, container: core.Container, image_user: str, *, of_image: bool) -> Security:
    """Returns the container's user and privileges, within the limits of the agent's own user.

    `image_user` is the image's USER, and `of_image` is whether the root file system is an image.

    If an unprivileged agent has a user namespace, an image can use all ids in it, as if the agent were root.
    A container on the node's files runs as the agent's user.
    """
    id_count = user_ids.agent_namespace.count
    user = 0 if of_image and id_count else user_ids.host_uid()
    security = security_of(pod, container, user, image_user, of_image=of_image)
    highest_id = max(security.user or 0, security.group or 0, *security.groups)
    if of_image and 0 < id_count <= highest_id:
        raise SecurityFailure(
            f"the container needs the id {highest_id}, and /etc/subuid and /etc/subgid give this node's "
            f"agent only those up to {id_count - 1}"
        )
    if user_ids.is_container_root():
        _check_container_has_ids(security)
    # A container may need the agent's supplementary groups, such as `video`, to open the node's files or the
    # devices that are added to its /dev. Their gids do not exist in the agent's user namespace, so
    # setgroups(2) would reject them. With `keeps_groups` the container inherits them from the agent instead.
    needs_agent_groups = (security.devices and not security.groups) or (
        not of_image and security.user is None
    )
    return replace(security, keeps_groups=True) if id_count and needs_agent_groups else security


def _check_container_has_ids(security: Security) -> None:
    """Checks that this node, a system container, has a user and its groups. Raises: SecurityFailure."""
    missing = [gid for gid in (security.group or 0, *security.groups) if not user_ids.has_gid(gid)]
    if not user_ids.has_uid(security.user or 0):
        missing.insert(0, security.user or 0)
    if missing:
        raise SecurityFailure(
            f"the id {missing[0]} does not exist on this node, which is an unprivileged container: use a "
            "lower id, or give the container more ids (Proxmox: lxc.idmap; Incus: security.idmap.size)"
        )


def container_spec(
    pod: core.Pod,
    container: core.Container,
    name: str,
    context: StartContext,
    ports: Sequence[HostPort] | None,
    target: str = "",
) -> ContainerSpec:
    """Builds the runtime's description of one run, and creates the files and directories that it needs.

    name: the runtime's name of the run, `<pod uid>/<container>/<run>`.
    ports: the container's ports, or None if it should get no HOST and PORT variables.
    target: the name of the run whose PID namespace an ephemeral container joins, or "".
    Raises: EnvironmentFailure, SecurityFailure, VolumeFailure, OSError, and NotKnownYet if the agent has yet
    to receive the ConfigMaps or Secrets from a master.
    """
    can_mount = context.isolation == "namespaces"
    image = context.images.image
    config = image.config if image is not None else ImageConfig()
    root = _root(pod, context.images)
    security = _security(pod, container, config.user, of_image=root.base == "image")
    check_devices_and_seccomp(security, context.settings.data_dir)
    node = _with_base_variables(pod, context, security)
    # The proxy is Orchestra's own program, and uses files all over the agent's data directory.
    needs_landlock = not can_mount and context.settings.runtime != "host" and not is_ingress_proxy(pod)
    if needs_landlock:
        from orchestra_agent.pods.containers import landlock_rules

        landlock_rules.check_landlock(context.namespace_denial)
        # Landlock cannot give the container a /tmp and a home of its own at the usual paths.
        home = _make_own_directory(context.directory.home(container.name), security)
        node = replace(node, base={**node.base, "HOME": home, "TMPDIR": home})
    keeps_image_variables = bool(node.kept_image_variables)
    if keeps_image_variables and ports is not None and node.pod_address != node.address:
        # The pod has its own IP address, so replace the generated HOST, unless the image sets HOST itself.
        variables = {"HOST": image_settings.listening_address(container, node.pod_address), **node.base}
        node = replace(node, base=variables, kept_image_variables=variables)
    # The environment is computed twice: subPathExpr needs it, and it includes the volumes' paths.
    environment_without_volumes = environment_of(
        pod, container, node, ports, volumes={}, sources=context.variable_sources
    )
    # The same as `security.of_image`.
    in_image = image is not None and not is_pushed_folder(image)
    mounts = mounts_of(
        pod,
        container,
        context.directory,
        environment_without_volumes,
        context.spawner_root,
        context.images.volumes,
        in_image=in_image,
    )
    paths = volume_paths(container, mounts, mounted=can_mount)
    for volume, device in devices_of(pod, container, context.directory).items():
        mounts.append(device)
        paths[volume] = device.target if can_mount else device.source
    if context.is_docker:
        environment = environment_without_volumes
    else:
        environment = environment_of(pod, container, node, ports, paths, context.variable_sources)
    run = int(name.rpartition("/")[2])
    message_path, message_mounts = make_message_file(container, context.directory, run, can_mount=can_mount)
    own_variables = {TERMINATION_LOG_VARIABLE: message_path}
    # Kubernetes adds the token's mount when a pod is created, so an ephemeral container does not get it.
    # Orchestra does the same for an ephemeral container whose root file system is an image.
    ephemeral_names = (each.ephemeralContainerCommon.name for each in pod.spec.ephemeralContainers)
    is_ephemeral_image = in_image and container.name in ephemeral_names
    if (
        context.service_account_dir is not None
        and not is_ephemeral_image
        and not (can_mount and _covers_service_account(mounts, in_image))
    ):
        source = str(context.service_account_dir)
        mounts.append(
            VolumeMount(source, service_account_files.MOUNT_PATH, read_only=True, volume=source, kind="token")
        )
        token_folder = service_account_files.MOUNT_PATH if can_mount else source
        own_variables[service_account_files.FOLDER_VARIABLE] = token_folder
    if not context.is_docker:
        for variable, value in own_variables.items():
            environment.setdefault(variable, value)
    argv = image_settings.with_image_command(container, config, command_of(container, environment))
    if not argv:
        why = context.why_no_images or "its image has none either"
        # ONLY_PUSHED_FOLDERS_MESSAGE already tells the user what to do.
        advice = "" if why == ONLY_PUSHED_FOLDERS_MESSAGE else ": set command"
        raise EnvironmentFailure(f"container {container.name} has no command, and {why}{advice}")
    default_directory = context.settings.working_directory if image is None else (config.working_dir or "/")
    directory = container.workingDir or default_directory
    if not directory:
        directory = _make_own_directory(context.directory.work(container.name), security)
        # This working directory needs a mount, because it is in the agent's data directory, which is hidden
        # from containers.
        mounts.append(VolumeMount(directory, directory, read_only=False, volume=directory))
    elif not can_mount:
        directory = _real_working_directory(directory, mounts)
    reaches_node = not in_image or any(mount.kind == "node" for mount in mounts)
    if reaches_node and (can_mount or needs_landlock):
        from orchestra_agent.pods.containers.node_view import with_view

        root = with_view(root, pod, container, mounts, context.settings, context.node.base)
    spec = ContainerSpec(
        name,
        pod.metadata.uid,
        argv,
        environment,
        directory,
        str(context.directory.log(container.name, run)),
        (*mounts, *message_mounts) if can_mount else (),
        # The directory for the containers' writable layers.
        str(context.directory.scratch),
        context.settings.log_bytes_max,
        context.settings.log_files_max,
        container_limits(pod, container),
        oom_score(pod, container, context.node.memory_capacity_bytes or context.node.memory_bytes),
        stdin=container.stdin,
        tty=container.tty,
        hold_s=AWAIT_ATTACH_SECONDS if run == 1 and _awaits_attach(pod, container) else 0.0,
        log_surplus_s=_log_surplus_seconds(pod),
        target=target,
        security=security,
        root=root,
    )
    if needs_landlock:
        # The layer will have the copy of a pushed folder.
        own = (home, message_path, str(context.directory.layer(container.name, run)))
        return landlock_rules.with_landlock(spec, mounts, own)
    return spec


def _make_own_directory(path: Path, security: Security) -> str:
    os.makedirs(path, exist_ok=True)
    if security.user is not None and os.geteuid() == 0:
        os.chown(path, security.user, -1 if security.group is None else security.group)
    return str(path)


def _log_surplus_seconds(pod: core.Pod) -> float:
    if any(
        "ephemeral-storage" in each.resources.limits
        for each in (*pod.spec.containers, *pod.spec.initContainers)
    ):
        # Logs count against this limit, and a slow reader must not get the pod evicted.
        return -1.0
    return _COMPOSE_FOLLOWER_SECONDS if DOCKER_OPTIONS in pod.metadata.annotations else 0.0


def _awaits_attach(pod: core.Pod, container: core.Container) -> bool:
    """Whether a client is about to attach. `kubectl run -i` announces that only by stdinOnce."""
    is_named = pod.metadata.annotations.get(AWAIT_ATTACH) == container.name
    return is_named or (container.stdin and container.stdinOnce)


def _covers_service_account(mounts: Sequence[VolumeMount], in_image: bool) -> bool:
    """Whether a volume is mounted at the path of the ServiceAccount token, which is then not mounted.

    If the root file system is not an image, the token is also left out when a volume is mounted above that
    path, such as at /var/run/secrets, unless that volume is an emptyDir (whose `kind` is "disk" or "memory").
    """
    for mount in mounts:
        target = os.path.normpath(f"/{mount.target.lstrip('/')}").rstrip("/")
        if in_image and target != service_account_files.MOUNT_PATH:
            continue
        for path in (service_account_files.MOUNT_PATH, service_account_files.MOUNT_PATH.removeprefix("/var")):
            if path == target or (path.startswith(f"{target}/") and mount.kind not in ("disk", "memory")):
                return True
    return False


def _real_working_directory(directory: str, mounts: Sequence[VolumeMount]) -> str:
    """Returns the path on the node for a working directory, where volumes cannot be mounted.

    A directory inside a volume's mountPath is translated to the volume's real location, and is created. Any
    other is returned unchanged. Raises: VolumeFailure, OSError.
    """
    for mount in sorted(mounts, key=lambda mount: len(mount.target), reverse=True):
        target = mount.target.rstrip("/")
        if f"{directory}/".startswith(f"{target}/"):
            relative_path = directory.removeprefix(target).strip("/")
            make_subpath(mount.source, relative_path)
            return f"{mount.source}/{relative_path}" if relative_path else mount.source
    return directory


def check_devices_and_seccomp(security: Security, data_dir: Path) -> None:
    """Checks that the node has the container's devices and seccomp profile. Raises: SecurityFailure."""
    for path in security.devices:
        if not os.path.exists(path):
            raise SecurityFailure(f"annotation {DEVICES_ANNOTATION}: this node has no {path}")
    profile = data_dir / security.seccomp
    if security.seccomp not in (UNCONFINED, RUNTIME_DEFAULT) and not profile.exists():
        raise SecurityFailure(f"seccompProfile: this node has no {profile}")
