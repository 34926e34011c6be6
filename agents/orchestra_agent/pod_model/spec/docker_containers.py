"""Interprets a pod's Docker options for this node.

This module is imported only for pods that have the annotation. Where the node cannot do what an option asks,
a function also returns a warning, which becomes an Event with the reason FieldIgnored.

Source: moby's daemon/oci_linux.go, and the function GetExecUser of moby/sys/user.
"""

import posixpath
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING

from orchestra.objects.pods.admission.docker_privileges import forbidden_by_baseline
from orchestra.objects.pods.docker_options import (
    DOMAIN_NAME_SYSCTL,
    UNLIMITED,
    ContainerOptions,
    InvalidOptions,
    TmpfsOptions,
    cpus_of,
    parse_options,
    sysctls_of,
)
from orchestra.objects.pods.isolation import DOCKER_OPTIONS, is_confined
from orchestra.pb import core
from orchestra_agent.images.contract import ImageConfig
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.runtime.contract import SandboxSpec, Security

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import TmpfsSettings

# The options that need no image. The others are ignored for a container that runs on the node's own files.
_WITHOUT_IMAGE = (
    "cdiDevices",
    "cpuShares",
    "domainname",
    "healthcheck",
    "hostGateway",
    "hostname",
    "hostUts",
    "maxRestarts",
    "oomScoreAdj",
    "pidsLimit",
    "swapLimit",
    "swappiness",
    "sysctls",
)
_SHM = "/dev/shm"
# Every container has a file at these paths, which must stay.
_TERMINAL_DEVICES = ("/dev/console", "/dev/ptmx")
# A rule for the devices cgroup: ("b" for block or "c" for character, major, minor, letters of "rwm").
DeviceRule = tuple[str, int, int, str]
# In a DeviceRule, this matches any major or minor number.
_ANY_NUMBER = -1

# The pods of one workload have the same annotation, and its containers may restart often.
_parse_cached = lru_cache(maxsize=32)(parse_options)


def readable_options(pod: core.Pod) -> Mapping[str, ContainerOptions]:
    """Returns the options by container name, or none if they are invalid. Such a pod never starts."""
    try:
        return _parse_cached(pod.metadata.annotations[DOCKER_OPTIONS])
    except InvalidOptions:
        return {}


def allowed_options(pod: core.Pod) -> Mapping[str, ContainerOptions]:
    """Returns the options by container name. Raises: SecurityFailure if they are invalid or forbidden.

    No master checks the options of a static pod. A stored pod may also predate a check.
    """
    try:
        options_by_container = _parse_cached(pod.metadata.annotations[DOCKER_OPTIONS])
    except InvalidOptions as error:
        raise SecurityFailure(f"annotation {DOCKER_OPTIONS}: {error}") from None
    if is_confined(pod):
        for name, options in options_by_container.items():
            forbidden = ", ".join(forbidden_by_baseline(options))
            if forbidden:
                raise SecurityFailure(
                    f"annotation {DOCKER_OPTIONS}: {name}: Pod Security forbids {forbidden}"
                )
    return options_by_container


def warning(option: str, text: str) -> str:
    """Returns the message of an Event about an option."""
    return f"Docker option {option}: {text}"


def normalized(path: str) -> str:
    """Returns a path in a container as the runtime spells it."""
    return posixpath.normpath(f"/{path.lstrip('/')}")


# -- the sandbox ---------------------------------------------------------------------------------


def with_host_names(
    spec: SandboxSpec, options_by_container: Mapping[str, ContainerOptions], node_hostname: str
) -> SandboxSpec:
    """Chooses between the node's UTS namespace and one of the pod's own, where the options do."""
    entries = options_by_container.values()
    hostname = chosen_hostname(options_by_container, node_hostname)
    if spec.host_names and any(DOMAIN_NAME_SYSCTL in sysctls_of(options) for options in entries):
        hostname = hostname or node_hostname
    if not hostname:
        return spec
    files = {**spec.files, "/etc/hostname": f"{hostname}\n"}
    is_shared = any(options.get("hostUts") for options in entries)
    return replace(spec, hostname=hostname, host_names=is_shared, files=files)


def chosen_hostname(options_by_container: Mapping[str, ContainerOptions], node_hostname: str) -> str:
    """Returns the host name that the options give the pod, or "" if it has its usual one."""
    for options in options_by_container.values():
        if options.get("hostUts"):
            return node_hostname
        if "hostname" in options:
            return options["hostname"]
    return ""


def with_sandbox_options(
    spec: SandboxSpec, options_by_container: Mapping[str, ContainerOptions], address: str
) -> tuple[SandboxSpec, list[str]]:
    """Adds the sysctls and the domain name, and returns warnings too. `address` is the pod's IP address."""
    sysctls = dict(spec.sysctls)
    warnings = []
    for options in options_by_container.values():
        for name, value in sysctls_of(options).items():
            if name.startswith("net."):
                is_shared_with_node = not spec.own_network
            else:
                is_shared_with_node = spec.host_names if name == DOMAIN_NAME_SYSCTL else spec.host_ipc
            if is_shared_with_node:
                why = "the pod shares that namespace with the node"
                warnings.append(warning("sysctls", f"{name} is ignored: {why}"))
            else:
                sysctls[name] = value
    files = dict(spec.files)
    domain = sysctls.get(DOMAIN_NAME_SYSCTL, "").split()
    if domain and "/etc/hosts" in files:
        # `hostname --fqdn` prints the first name on the line of the pod's address.
        entry = f"\n{address}\t"
        files["/etc/hosts"] = files["/etc/hosts"].replace(entry, f"{entry}{spec.hostname}.{domain[0]}\t", 1)
    return replace(spec, sysctls=sysctls, files=files), warnings


# -- containers ----------------------------------------------------------------------------------


def ignored_without_image(options: ContainerOptions) -> list[str]:
    """Returns the warnings for a container that runs on the node's own files."""
    why = "it is ignored, because the container runs on the node's files and not on an image"
    return [warning(key, why) for key, value in options.items() if value and key not in _WITHOUT_IMAGE]


def effective_config(config: ImageConfig, options: ContainerOptions) -> ImageConfig:
    """Returns the image's config with the options that override it. So runAsNonRoot checks `user` too."""
    user = options.get("user") or config.user
    return replace(
        config,
        # `:GROUP` alone means root with that group.
        user=f"0{user}" if user.startswith(":") else user,
        entrypoint=() if options.get("ignoreEntrypoint") else config.entrypoint,
    )


def with_groups(security: Security, user: str, options: ContainerOptions) -> tuple[Security, list[str]]:
    """Sets the groups as Docker does, and returns warnings too. `user` is that of `effective_config`.

    The kubelet ignores the GROUP in USER:GROUP. Docker uses it, in place of the user's own groups.
    """
    warnings = []
    if security.image_user:
        if user.partition(":")[2]:
            security = replace(security, image_user=user, named_groups=False)
    elif options.get("user"):
        why = "runAsUser is set" if security.user is not None else "this node's agent cannot change users"
        warnings.append(warning("user", f"it is ignored: {why}"))
    added = options.get("groupAdd", ())
    numbers = {int(group) for group in added if group.isascii() and group.isdecimal()}
    names = tuple(group for group in added if not (group.isascii() and group.isdecimal()))
    return replace(security, groups=tuple(sorted({*security.groups, *numbers})), group_names=names), warnings


def rlimits_of(
    options: ContainerOptions, ceilings: Mapping[str, int]
) -> tuple[tuple[tuple[str, int, int], ...], list[str]]:
    """Returns the value for `Security.rlimits`, and warnings.

    `ceilings` has the highest hard limit that this container can get on the node, by name. It may be -1.
    """
    rlimits = []
    warnings = []
    for name, (soft, hard) in options.get("ulimits", {}).items():
        ceiling = ceilings.get(name, UNLIMITED)
        if name == "locks":
            # The runtime uses this limit to recognize a container's processes.
            warnings.append(warning("ulimits", "locks is ignored, as Linux ignores it"))
        elif ceiling != UNLIMITED and (hard == UNLIMITED or hard > ceiling):
            warnings.append(warning("ulimits", f"{name} is only {ceiling}, the most that the node allows"))
            rlimits.append((name, ceiling if soft == UNLIMITED else min(soft, ceiling), ceiling))
        else:
            rlimits.append((name, soft, hard))
    return tuple(rlimits), warnings


def allowed_cpus(options: ContainerOptions, available: set[int]) -> tuple[int, ...]:
    """Returns the value for `Security.cpus`. Raises: SecurityFailure if the node has none of them."""
    if "cpuset" not in options:
        return ()
    cpus = cpus_of(options["cpuset"]) & available
    if not cpus:
        known = f"its CPUs are {min(available)} to {max(available)}"
        raise SecurityFailure(
            warning("cpuset", f"this node has none of the CPUs {options['cpuset']}: {known}")
        )
    return tuple(sorted(cpus))


def ignored_when_confined(options: ContainerOptions) -> list[str]:
    """Returns the warnings for a pod that was admitted under Pod Security."""
    why = "it is ignored, because the namespace enforces Pod Security"
    return [warning(key, why) for key in ("cpuShares", "swapLimit", "swappiness") if options.get(key)]


def oom_score_of(options: ContainerOptions, usual: int, lowest: int) -> tuple[int, list[str]]:
    """Returns the oom_score_adj, and warnings.

    `usual` follows from the pod's QoS class. `lowest` is the lowest score that the container may get here.
    """
    wanted = options.get("oomScoreAdj")
    if wanted is None:
        return usual, []
    if wanted < lowest:
        return lowest, [warning("oomScoreAdj", f"it is {lowest}, the lowest that the node allows")]
    return wanted, []


def tmpfs_mounts(
    options: ContainerOptions, mounted: set[str], *, host_ipc: bool
) -> "tuple[list[TmpfsSettings], list[str]]":
    """Returns the tmpfs mounts including /dev/shm, and warnings. `mounted` has the volumes' paths."""
    wanted = list(options.get("tmpfs", ()))
    warnings = []
    if options.get("shmSize"):
        if host_ipc or _SHM in mounted or any(normalized(each["target"]) == _SHM for each in wanted):
            warnings.append(warning("shmSize", f"it is ignored: something else is mounted at {_SHM}"))
        else:
            wanted.append({"target": _SHM, "size": options["shmSize"], "mode": 0o1777})
    return [_tmpfs_settings(each) for each in wanted], warnings


def _tmpfs_settings(tmpfs: TmpfsOptions) -> "TmpfsSettings":
    size = [f"size={tmpfs['size']}"] if tmpfs.get("size") else []
    return {
        "target": normalized(tmpfs["target"]),
        "options": [*size, *tmpfs.get("options", ())],
        "mode": tmpfs.get("mode"),
        "uid": tmpfs.get("uid", 0),
        "gid": tmpfs.get("gid", 0),
    }


def anonymous_volume_paths(config: ImageConfig, mounted: set[str]) -> list[str]:
    """Returns the paths of the image's VOLUMEs at which nothing is `mounted` yet, and a volume can be."""
    paths = dict.fromkeys(map(normalized, config.volumes))
    return [
        path
        for path in paths
        if path not in mounted and path != "/" and not f"{path}/".startswith(("/proc/", "/sys/", "/dev/"))
    ]


def is_replaceable_device(target: str) -> bool:
    """Whether a device of the node may appear at this path in a container."""
    return target not in _TERMINAL_DEVICES


def extra_device_rules(options: ContainerOptions) -> list[DeviceRule]:
    """Returns the rules of the option `deviceCgroupRules`."""
    rules = []
    for text in options.get("deviceCgroupRules", ()):
        kinds, numbers, access = text.split()
        major, minor = (_ANY_NUMBER if each == "*" else int(each) for each in numbers.split(":"))
        # "a" stands for both kinds.
        rules += [(kind, major, minor, access) for kind in kinds.replace("a", "bc")]
    return rules
