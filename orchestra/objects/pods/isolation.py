"""Decides whether a node's container runtime can provide the isolation that a pod needs.

Not every node can: a runtime may run containers without Linux namespaces, and an agent may run without root.
Agents publish their abilities as node labels. The scheduler checks a pod against these labels, and the agent
checks again, because a pod can be bound to a node without the scheduler.

A *requirement* is a phrase for error messages, such as "privileged", or "user 1000" for a runAsUser.
"""

from collections.abc import Iterator

from orchestra.objects.pods.network import is_network_sysctl
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.pb import core

# The node label that names the node's runtime.
RUNTIME_LABEL = "orchestra.dev/runtime"
# The value of RUNTIME_LABEL for the runtime that isolates containers in Linux namespaces.
NAMESPACES = "namespaces"
# Set on a node that was denied namespaces, where containers with an image other than a pushed folder wait.
NO_IMAGES_LABEL = "orchestra.dev/no-images"
# The Node condition that is true if containers run in namespaces.
PODS_ISOLATED = "PodsIsolated"
# Its reason on a node with NO_IMAGES_LABEL. The message then has the form "CAUSE: REMEDY".
NAMESPACES_DENIED = "NamespacesDenied"
# The Node condition that exists while pods that release 0.7.0 has started see the node's private files. Its
# message lists them as NAMESPACE/NAME, separated by ", ".
OLD_FILE_VIEW = "OldFileView"
# Set on nodes whose agent does not run as root. The value is its user ID, which pods may use as runAsUser.
USER_LABEL = "orchestra.dev/user"
# Set on a node with USER_LABEL if that user has subordinate IDs (/etc/subuid). Containers can then run as any
# user ID below the value.
IDS_LABEL = "orchestra.dev/user-ids"
# Set on nodes that can give a pod a user namespace.
USER_NAMESPACES_LABEL = "orchestra.dev/user-namespaces"
# The requirement of a pod that needs a user namespace.
USER_NAMESPACE_REQUIREMENT = "a user namespace for hostUsers: false"
# The pod annotation that lists host devices for all containers. The key plus ".NAME" is for one container.
DEVICES_ANNOTATION = "orchestra.dev/devices"
# In Orchestra, a container without an image runs a program of the node, and sees the node's file system
# through a writable overlay. With the value `live`, this pod annotation replaces the overlay by a read-only
# view, which also shows later changes to the node's files.
NODE_FILES = "orchestra.dev/node-files"
# The pod annotation that makes containers behave as under Docker.
DOCKER_OPTIONS = "orchestra.dev/docker-options"
# With "true", the node starts the containers that a reboot has ended again, whatever their restart policy.
RESUMES = "orchestra.dev/resumes-after-reboot"
# The command that an agent runs itself in such a container, to copy files. See `lifecycle/copies.py`.
COPY_COMMAND = "orchestra.dev/copy"
# The pod annotation that names an emptyDir, in which the agent serves Docker's socket as DOCKER_SOCKET_FILE.
DOCKER_SOCKET = "orchestra.dev/docker-socket"
DOCKER_SOCKET_FILE = "docker.sock"
# Admission maintains this annotation beside DOCKER_SOCKET. It says whose rights the socket has.
DEPLOYERS = "orchestra.dev/deployers"
# The field manager with which the command line and the dashboard deploy Compose projects.
COMPOSE_FIELD_MANAGER = "orchestra-compose"
# On the Secret with a Compose project's files: a `FilesOrigin` as JSON. A restore writes there with the
# rights of an administrator, so the masters remove this annotation when anybody else writes the Secret.
COMPOSE_FILES_ORIGIN = "orchestra.dev/compose-files-origin"
# The node label with the revision of the Docker options that its agent knows. An agent refuses a pod with an
# option that it does not know. The first revision has no label.
OPTIONS_REVISION_LABEL = "orchestra.dev/docker-options-revision"
OPTIONS_REVISION = 3
# In the command of a hook or a probe, a word `$(NAME)` stands for the container's variable NAME if that has
# this prefix. Agents know this since revision 3.
ARGUMENT_PREFIX = "ORCHESTRA_ARGUMENT_"
# The folders of a node's CDI specs, in the order of rising priority.
CDI_FOLDERS = ("/etc/cdi", "/var/run/cdi")
# The Node annotation that lists the devices in the node's CDI specs, separated by commas.
CDI_DEVICES = "orchestra.dev/cdi-devices"
# The most names in that annotation, and the pattern of each.
CDI_DEVICES_MAX = 256
CDI_NAME = r"[-A-Za-z0-9_.]{1,100}/[-A-Za-z0-9_.]{1,63}=[-A-Za-z0-9_.:]{1,100}"
# Admission adds this annotation to a pod whose namespace enforces the Pod Security level `baseline` or
# `restricted`. The value is that level. An update of the pod cannot remove it.
CONFINED = "orchestra.dev/pod-security"
# The handlers of NVIDIA's container runtime. For a pod whose RuntimeClass has one of these names, the agent
# turns the variable NVIDIA_VISIBLE_DEVICES into CDI devices.
NVIDIA_HANDLERS = ("nvidia", "nvidia-cdi", "nvidia-legacy")
# The handlers of RuntimeClasses that nodes run: Orchestra's runtime and its two modes, OCI runtimes that are
# not sandboxed, and NVIDIA's.
RUNTIME_HANDLERS = ("orchestra", "host", "namespaces", "runc", "crun", "youki", *NVIDIA_HANDLERS)
# Sysctls that are namespaced, and harmless to other pods. Source: Kubernetes, "Safe and Unsafe Sysctls".
SAFE_SYSCTLS = frozenset((
    "kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range", "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_notsent_lowat", "net.ipv4.tcp_rmem", "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_syncookies", "net.ipv4.tcp_wmem",
))  # fmt: skip
# The prefixes of the sysctls that belong to the IPC namespace.
IPC_SYSCTLS = ("kernel.sem", "kernel.shm", "kernel.msg", "fs.mqueue.")


def is_confined(pod: core.Pod) -> bool:
    """Whether the pod was admitted under the Pod Security level `baseline` or `restricted`."""
    return CONFINED in pod.metadata.annotations


def may_name_cdi_devices(pod: core.Pod) -> bool:
    """Whether the pod's Docker options may have `cdiDevices`. This saves parsing those of all other pods."""
    return "cdiDevices" in pod.metadata.annotations.get(DOCKER_OPTIONS, "")


def cdi_devices_of(node: core.Node) -> frozenset[str]:
    return frozenset(filter(None, node.metadata.annotations.get(CDI_DEVICES, "").split(",")))


def why_own_network(pod: core.Pod) -> str:
    """Returns why the pod needs a network namespace of its own, or "" if it does not.

    Some nodes cannot give pods their own IP addresses, and run all pods in the host's network namespace. Only
    a pod without such a reason can run there.
    """
    if is_confined(pod) and not pod.spec.hostNetwork:
        return "Pod Security"
    sysctls = pod.spec.securityContext.sysctls
    return "net.* sysctls" if sysctls and any(is_network_sysctl(each.name) for each in sysctls) else ""


def runtime_requirements(pod: core.Pod) -> tuple[str, ...]:
    """Returns the pod's requirements (see the module's docstring), sorted."""
    requirements = set(_spec_requirements(pod.spec))
    if is_confined(pod):
        requirements.add("the isolation of Pod Security")
    return tuple(sorted(requirements)) if requirements else ()


def _spec_requirements(spec: core.PodSpec) -> Iterator[str]:
    pod_context = spec.securityContext
    if spec.shareProcessNamespace:
        yield "shareProcessNamespace"
    if has_user_namespace(spec):
        yield USER_NAMESPACE_REQUIREMENT
    if pod_context.sysctls:
        yield "sysctls"
    # A slice is faster to iterate than the repeated field itself.
    for container in spec.initContainers[:] + spec.containers[:]:
        if not container.HasField("securityContext") and not pod_context.HasField("runAsUser"):
            continue
        container_context = container.securityContext
        if container_context.privileged:
            yield "privileged"
        if container_context.readOnlyRootFilesystem:
            yield "readOnlyRootFilesystem"
        for context in (container_context, pod_context):
            if context.HasField("runAsUser"):
                yield f"user {context.runAsUser}"
                break


def first_unmet_requirement(pod_requirements: tuple[str, ...], runtime: str, user: str, ids: str = "") -> str:
    """Returns the first requirement that a node does not meet, or "".

    `runtime`, `user` and `ids` are the node's RUNTIME_LABEL, USER_LABEL and IDS_LABEL, or "" if absent.
    A node without a runtime label is assumed to have Linux namespaces.
    """
    for requirement in pod_requirements:
        if requirement.startswith("user "):
            user_id = requirement.removeprefix("user ")
            is_in_range = ids.isdecimal() and int(user_id) < int(ids)
            if user and user_id != user and not is_in_range:
                return f"runAsUser {user_id}"
        elif (runtime and runtime != NAMESPACES) or (requirement == "privileged" and user):
            return requirement
    return ""


def would_lose_files(pod: core.Pod) -> bool:
    """Whether a pod has files that outlast a reboot of its node, but that its replacement would lack."""
    sources = [each.volumeSource for each in pod.spec.volumes]
    return DOCKER_OPTIONS in pod.metadata.annotations or any(
        each.HasField("ephemeral") or (each.HasField("emptyDir") and not each.emptyDir.medium)
        for each in sources
    )
