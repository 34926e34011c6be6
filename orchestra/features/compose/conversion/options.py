"""Converts the keys of a Compose service that become Docker options, such as `healthcheck` and `ulimits`.

Docker options are a pod annotation for the settings that Kubernetes lacks.
"""

import posixpath
from collections.abc import Iterator
from typing import Final

from orchestra.features.compose.conversion.container.abilities import enforces_pod_security
from orchestra.features.compose.conversion.container.substituted import handler_words
from orchestra.features.compose.conversion.containers import memory_limit_of
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.model import HealthCheck
from orchestra.features.compose.model.common import Ulimit
from orchestra.features.compose.project import KeyPath
from orchestra.features.compose.units import duration_seconds, parse_size
from orchestra.objects.pods.docker_options import (
    CPU_SHARES_MAX,
    CPU_SHARES_MIN,
    DOMAIN_NAME_SYSCTL,
    UNLIMITED,
    ContainerOptions,
    DeviceOptions,
    HealthCheckOptions,
    InvalidOptions,
    TmpfsOptions,
    check_options,
)
from orchestra.objects.pods.isolation import IPC_SYSCTLS

# Under Pod Security, a pod gets only the resources that a ResourceQuota can count.
_BEYOND_QUOTAS: Final = ("cpu_shares", "mem_swappiness", "memswap_limit")
_CGROUPS_LABEL: Final = "orchestra.dev/cgroups"


def set_docker_options(context: Context, group: Group, member: Member) -> None:
    service = member.service

    def add(key: str, options: ContainerOptions) -> None:
        if _is_valid(context, options, member.path(key)):
            member.options.update(options)

    if "user" in service:
        add("user", {"user": service["user"]})
    if "group_add" in service:
        add("group_add", {"groupAdd": service["group_add"]})
    if service.get("init"):
        add("init", {"init": True})
    if "healthcheck" in service:
        check = _health_check(service["healthcheck"])
        if "test" in check and check["test"][:1] != ["NONE"]:
            check["test"] = handler_words(
                context, member.hidden, check["test"], member.path("healthcheck", "test")
            )
        add("healthcheck", {"healthcheck": check})
    if "ulimits" in service:
        add("ulimits", {"ulimits": {name: _ulimit(value) for name, value in service["ulimits"].items()}})
    if "sysctls" in service:
        add("sysctls", {"sysctls": _own_sysctls(context, group, member)})
    if "device_cgroup_rules" in service:
        add("device_cgroup_rules", {"deviceCgroupRules": service["device_cgroup_rules"]})
    if "shm_size" in service:
        add("shm_size", {"shmSize": int(service["shm_size"])})
    if "oom_score_adj" in service:
        add("oom_score_adj", {"oomScoreAdj": service["oom_score_adj"]})
    elif any(other.get("oom_score_adj", 0) > 0 for other in context.services.values()):
        # That service is to be killed before this one, whose usual score would be even higher.
        member.options["oomScoreAdj"] = 0
    pids = (
        service.get("deploy", {})
        .get("resources", {})
        .get("limits", {})
        .get("pids", service.get("pids_limit"))
    )
    if pids:
        add("pids_limit", {"pidsLimit": pids})
    if member.retries:
        add("restart", {"maxRestarts": member.retries})
    for key, options in (*_resource_options(context, member), *_name_options(context, group, member)):
        if key in _BEYOND_QUOTAS and enforces_pod_security(context):
            # Such a pod gets no swap in any case.
            if options.get("swapLimit") != 0:
                context.warn(member.path(key), "is not applied: the namespace enforces Pod Security")
        else:
            add(key, options)
    if "domainname" in service and not _has_node_names(group):
        add("domainname", {"domainname": service["domainname"]})
    _add_devices(context, member)
    for index, text in enumerate(service.get("tmpfs", ())):
        target, _, mount_options = text.partition(":")
        add_tmpfs(context, member, target, mount_options, member.path("tmpfs", index))


def _own_sysctls(context: Context, group: Group, member: Member) -> dict[str, str]:
    """Returns a service's sysctls, without any sysctl that would change its node."""
    shared: list[tuple[str, tuple[str, ...]]] = []
    if group.leader.service.get("network_mode") == "host":
        shared.append(("network_mode", ("net.",)))
    if any(each.service.get("ipc") == "host" for each in group.members):
        shared.append(("ipc", IPC_SYSCTLS))
    if _shares_uts(group):
        shared.append(("uts", (DOMAIN_NAME_SYSCTL,)))
    own = {}
    for name, value in member.service["sysctls"].items():
        keys = [key for key, prefixes in shared if name.replace("/", ".").startswith(prefixes)]
        if keys:
            why = f"with `{keys[0]}: host` it would change the whole node, so set it there"
            context.warn(member.path("sysctls", name), f"is not applied: {why}")
        else:
            own[name] = value
    return own


def _resource_options(context: Context, member: Member) -> Iterator[tuple[str, ContainerOptions]]:
    """Yields the keys for CPUs and swap, each with its option."""
    service = member.service
    if service.get("cpu_shares"):
        yield "cpu_shares", {"cpuShares": min(max(service["cpu_shares"], CPU_SHARES_MIN), CPU_SHARES_MAX)}
    if service.get("cpuset"):
        yield "cpuset", {"cpuset": service["cpuset"]}
    if "mem_swappiness" in service:
        nodes = context.target.nodes
        if nodes and all(node.metadata.labels.get(_CGROUPS_LABEL) == "v2" for node in nodes):
            context.warn(member.path("mem_swappiness"), "is not applied: cgroup v2 has no such setting")
        elif int(service["mem_swappiness"]) != -1:
            yield "mem_swappiness", {"swappiness": int(service["mem_swappiness"])}
    memory = memory_limit_of(service)
    # It counts memory and swap together.
    total = int(service.get("memswap_limit", 0))
    path = member.path("memswap_limit")
    if total > 0 and memory <= 0:
        context.warn(path, "is not applied: it needs `mem_limit`")
    elif 0 < total < memory:
        context.error(path, "includes the memory, so it must be at least `mem_limit`")
    elif total and memory > 0:
        yield "memswap_limit", {"swapLimit": total - memory if total > 0 else UNLIMITED}


def _has_node_names(group: Group) -> bool:
    """Whether the pod has its node's host name and domain name, unless an option replaces them."""
    return group.leader.service.get("network_mode") == "host" or _shares_uts(group)


def _shares_uts(group: Group) -> bool:
    return any(member.service.get("uts") == "host" for member in group.members)


def _name_options(context: Context, group: Group, member: Member) -> Iterator[tuple[str, ContainerOptions]]:
    """Yields the keys for the names of a pod that would have its node's, each with its option."""
    service = member.service
    has_host_network = group.leader.service.get("network_mode") == "host"
    if service.get("uts") == "host" and not has_host_network:
        yield "uts", {"hostUts": True}
    if _shares_uts(group):
        for key in sorted(service.keys() & {"hostname", "domainname"}):
            context.warn(member.path(key), "is not applied: with `uts: host`, the container has the node's")
    elif has_host_network:
        if service.get("hostname") and member is group.leader:
            yield "hostname", {"hostname": service["hostname"]}
        if "domainname" in service:
            yield "domainname", {"domainname": service["domainname"]}


def _is_valid(context: Context, options: ContainerOptions, path: KeyPath) -> bool:
    """Checks the options that one key has given, and reports a bad value at that key."""
    try:
        check_options(options, "")
    except InvalidOptions as error:
        # The message begins with the option's own name, such as `.ulimits['nofile']: `.
        [name] = options
        context.error(path, str(error).removeprefix(f".{name}").removeprefix("[0]").lstrip(".: "))
        return False
    return True


def _health_check(check: HealthCheck) -> HealthCheckOptions:
    if check.get("disable"):
        return {"test": ["NONE"]}
    options = HealthCheckOptions()
    if "test" in check:
        options["test"] = check["test"]
    if "retries" in check:
        options["retries"] = check["retries"]
    if "interval" in check:
        options["interval"] = duration_seconds(check["interval"])
    if "timeout" in check:
        options["timeout"] = duration_seconds(check["timeout"])
    if "start_period" in check:
        options["startPeriod"] = duration_seconds(check["start_period"])
    if "start_interval" in check:
        options["startInterval"] = duration_seconds(check["start_interval"])
    return options


def _ulimit(value: int | Ulimit) -> list[int]:
    return [value, value] if isinstance(value, int) else [value.get("soft", 0), value.get("hard", 0)]


def _add_devices(context: Context, member: Member) -> None:
    for index, entry in enumerate(member.service.get("devices", ())):
        path = member.path("devices", index)
        source = entry.get("source", "")
        if "=" in source and not source.startswith("/"):
            # `gpus.py` converts the names of CDI devices.
            continue
        device = DeviceOptions(source=source)
        if entry.get("target", source) != source:
            device["target"] = entry["target"]
        if entry.get("permissions", "rwm") != "rwm":
            device["permissions"] = entry["permissions"]
        if _is_valid(context, {"devices": [device]}, path):
            member.options.setdefault("devices", []).append(device)


def add_tmpfs(context: Context, member: Member, target: str, mount_options: str, path: KeyPath) -> None:
    """Gives a container a tmpfs. `mount_options` is a text such as `size=64m,mode=1777,exec`."""
    tmpfs = TmpfsOptions(target=posixpath.normpath(target))
    for option in filter(None, mount_options.split(",")):
        key, _, value = option.partition("=")
        try:
            if key == "size" and not value.endswith("%"):
                tmpfs["size"] = parse_size(value)
            elif key == "mode":
                tmpfs["mode"] = int(value, 8)
            elif key == "uid":
                tmpfs["uid"] = int(value)
            elif key == "gid":
                tmpfs["gid"] = int(value)
            elif key != "defaults":
                tmpfs.setdefault("options", []).append(option)
        except ValueError:
            context.error(path, f"the option {option} has an invalid number")
    if _is_valid(context, {"tmpfs": [tmpfs]}, path):
        member.options.setdefault("tmpfs", []).append(tmpfs)
