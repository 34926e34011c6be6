"""Converts the keys of a Compose service that become Docker options, such as `healthcheck` and `ulimits`.

Docker options are a pod annotation for the settings that Kubernetes lacks.
"""

import posixpath

from orchestra.compose.conversion.context import Context
from orchestra.compose.conversion.gpus import GPU
from orchestra.compose.conversion.groups import Member
from orchestra.compose.model import HealthCheck
from orchestra.compose.model.common import Ulimit
from orchestra.compose.project import KeyPath
from orchestra.compose.units import duration_seconds, parse_size
from orchestra.objects.pods.docker_options import (
    ContainerOptions,
    DeviceOptions,
    HealthCheckOptions,
    InvalidOptions,
    TmpfsOptions,
    check_options,
)


def set_docker_options(context: Context, member: Member) -> None:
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
        add("healthcheck", {"healthcheck": _health_check(service["healthcheck"])})
    if "ulimits" in service:
        add("ulimits", {"ulimits": {name: _ulimit(value) for name, value in service["ulimits"].items()}})
    if "sysctls" in service:
        add("sysctls", {"sysctls": service["sysctls"]})
    if "domainname" in service:
        add("domainname", {"domainname": service["domainname"]})
    if "device_cgroup_rules" in service:
        add("device_cgroup_rules", {"deviceCgroupRules": service["device_cgroup_rules"]})
    if "shm_size" in service:
        add("shm_size", {"shmSize": int(service["shm_size"])})
    if "oom_score_adj" in service:
        add("oom_score_adj", {"oomScoreAdj": service["oom_score_adj"]})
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
    _add_devices(context, member)
    for index, text in enumerate(service.get("tmpfs", ())):
        target, _, options = text.partition(":")
        add_tmpfs(context, member, target, options, member.path("tmpfs", index))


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
            # `gpus.py` converts the names of NVIDIA's GPUs.
            if not source.startswith(f"{GPU}="):
                context.warn(path, "is not applied: a pod cannot name a CDI device, so name a path in /dev")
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
