"""The keys of a Compose file and their types, as the Compose specification defines them.

`decode` checks the merged tree of a project, which is in long syntax, and converts it into the model. A new
key needs a line here and one in `compose/model`; a test compares the two.
"""

import re
from functools import partial
from typing import Required, TypedDict, cast

from orchestra.features.compose import model
from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.ports import PORT_MAX
from orchestra.features.compose.loading.scalars import as_boolean, is_ip_address
from orchestra.features.compose.loading.value_types import (
    Decoding,
    Section,
    boolean,
    command,
    duration,
    file_mode,
    fraction,
    integer,
    list_of,
    mapping_of,
    matching,
    nullable,
    one_of,
    scalar_as_string,
    size,
    string,
    string_or_integer,
)
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Location, TreeNode


class EnvFile(TypedDict, total=False):
    path: Required[str]
    # The default is true.
    required: bool
    format: str


class DecodedService(model.Service, total=False):
    """A service before `service_files` has merged these files into its variables and labels."""

    env_file: list[EnvFile]
    label_file: list[str]


def decode(context: LoadContext, root: TreeNode) -> tuple[model.Model, dict[KeyPath, Location]]:
    """Returns the model of a tree, and the location of each value. Raises ComposeError."""
    decoding = Decoding(context)
    decoded = decoding.convert(PROJECT, root, ())
    context.raise_errors()
    return cast("model.Model", decoded), decoding.locations


def _health_check_test(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    return _STRINGS(decoding, node if node.text is None else node.derive(["CMD-SHELL", node]), path)


def _device_count(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    return -1 if (node.text or "").lower() == "all" else _INTEGER(decoding, node, path)


def _ulimit(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    if node.is_mapping:
        return ULIMIT(decoding, node, path)
    return _INTEGER(decoding, node, path) or {}


def _extra_hosts(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    if node.is_list:
        in_order = sorted(node.items, key=lambda item: item.text or "")
        node = node.derive(in_order)
    return _UNIQUE_STRINGS(decoding, node, path)


def _ssh_keys(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    _STRING_MAP(decoding, node, path)
    return [f"{name}={file.text}" if file.text else name for name, file in node.members.items()]


def _provider_option(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    return list_of(scalar_as_string)(decoding, node if node.is_list else node.derive([node]), path)


def _create_host_path(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    """Returns None for true, which is the default, so that the model leaves the key out."""
    return None if boolean(decoding, node, path) else False


def _ignored(reason: str, decoding: Decoding, node: TreeNode, path: KeyPath) -> None:
    string(decoding, node, path)
    decoding.context.warn(node.location, reason, path)


def _count_or_ids(request: TreeNode) -> None:
    if "count" in request.members and "device_ids" in request.members:
        raise ValueError('has both "count" and "device_ids": keep one')


def _bind_has_source(mount: TreeNode) -> None:
    if mount.member("type").text == "bind" and "source" not in mount.members:
        raise ValueError('a bind mount needs the key "source"')


def _external_volume(volume: TreeNode) -> None:
    if as_boolean(volume.member("external").value):
        for key in volume.members:
            if key in ("driver", "driver_opts", "labels"):
                raise ValueError(f'an external volume exists already, so it cannot have "{key}"')


def _one_source(sources: tuple[str, ...], resource: TreeNode) -> None:
    given = [key for key in sources if key in resource.members]
    if len(given) > 1:
        raise ValueError(f'has both "{given[0]}" and "{given[1]}": keep one')
    if not given and "driver" not in resource.members and "external" not in resource.members:
        raise ValueError(f"needs one of the keys {', '.join(sources)} or external")


_INTEGER = integer()
_COUNT = integer(minimum=0)
_STRINGS = list_of(string)
_UNIQUE_STRINGS = list_of(string, unique=True)
_STRING_MAP = mapping_of(scalar_as_string)
_VARIABLES = mapping_of(nullable(scalar_as_string))
_PULL_POLICY = re.compile("always|never|build|missing|refresh|daily|weekly|every_([0-9]++[wdhms])+")

INCLUDES = list_of(
    Section({"path": _STRINGS, "env_file": _STRINGS, "project_directory": string}, required=("path",))
)
EXTENDS = Section({"service": string, "file": string}, required=("service",))

ULIMIT = Section({"soft": _INTEGER, "hard": _INTEGER}, required=("soft", "hard"))
FILE_REFERENCE = Section(
    {"source": string, "target": string, "uid": string, "gid": string, "mode": file_mode},
    required=("source",),
    kept=("source",),
)
BUILD = Section(
    {
        **dict.fromkeys(("context", "dockerfile", "dockerfile_inline", "target"), string),
        **dict.fromkeys(("isolation", "network", "provenance", "sbom"), string),
        **dict.fromkeys(("cache_from", "cache_to", "entitlements", "no_cache_filter"), _STRINGS),
        **dict.fromkeys(("platforms", "tags"), _STRINGS),
        **dict.fromkeys(("no_cache", "privileged", "pull"), boolean),
        "additional_contexts": mapping_of(string),
        "args": _VARIABLES,
        "extra_hosts": _extra_hosts,
        "labels": _STRING_MAP,
        "secrets": list_of(FILE_REFERENCE),
        "shm_size": size,
        "ssh": _ssh_keys,
        "ulimits": mapping_of(_ulimit),
    }
)

_HOOK_KEYS = {
    "command": command,
    "user": string,
    "privileged": boolean,
    "working_dir": string,
    "environment": _VARIABLES,
}
HOOK = Section(_HOOK_KEYS, required=("command",), kept=("command",), always={"command": lambda: None})
PRE_START_HOOK = Section(
    {**_HOOK_KEYS, "image": string, "per_replica": boolean}, kept=("command",), always=HOOK.always
)
WATCH_RULE = Section(
    {
        "path": matching(bool, "a path"),
        "action": one_of("rebuild", "restart", "sync", "sync+restart", "sync+exec"),
        "target": string,
        "exec": HOOK,
        "include": _UNIQUE_STRINGS,
        "ignore": _UNIQUE_STRINGS,
        "initial_sync": boolean,
    },
    required=("path", "action"),
    always={"exec": lambda: {"command": None}},
)
DEVELOP = Section({"watch": list_of(WATCH_RULE)})

_WEIGHT = integer(0, 65535)
_DEVICE_WEIGHT = Section({"path": string, "weight": _WEIGHT}, always={"path": str, "weight": int})
_DEVICE_RATES = list_of(Section({"path": string, "rate": size}, always={"path": str, "rate": lambda: "0"}))
BLOCK_IO = Section(
    {
        "weight": _WEIGHT,
        "weight_device": list_of(_DEVICE_WEIGHT),
        **dict.fromkeys(("device_read_bps", "device_read_iops"), _DEVICE_RATES),
        **dict.fromkeys(("device_write_bps", "device_write_iops"), _DEVICE_RATES),
    }
)

_DEVICE_REQUEST_KEYS = {
    "capabilities": _UNIQUE_STRINGS,
    "count": _device_count,
    "device_ids": _UNIQUE_STRINGS,
    "driver": string,
    "options": _STRING_MAP,
}
GPU_REQUEST = Section(_DEVICE_REQUEST_KEYS, rule=_count_or_ids)
_DEVICE_REQUEST = Section(_DEVICE_REQUEST_KEYS, required=("capabilities",), rule=_count_or_ids)
_DISCRETE_RESOURCE = Section({"kind": string, "value": _INTEGER}, always={"kind": str, "value": int})
_RESERVATIONS = Section(
    {
        "cpus": fraction,
        "memory": size,
        "devices": list_of(_DEVICE_REQUEST),
        "generic_resources": list_of(Section({"discrete_resource_spec": _DISCRETE_RESOURCE})),
    }
)
_LIMITS = Section({"cpus": fraction, "memory": size, "pids": _INTEGER})
UPDATE_CONFIG = Section(
    {
        "parallelism": _COUNT,
        "delay": duration,
        "failure_action": string,
        "monitor": duration,
        "max_failure_ratio": fraction,
        "order": one_of("start-first", "stop-first"),
    },
    kept=("parallelism",),
)
RESTART_POLICY = Section(
    {"condition": string, "delay": duration, "max_attempts": _COUNT, "window": duration},
    kept=("delay", "max_attempts", "window"),
)
PLACEMENT = Section(
    {
        "constraints": _STRINGS,
        "preferences": list_of(Section({"spread": string})),
        "max_replicas_per_node": _COUNT,
    }
)
DEPLOY = Section(
    {
        "mode": string,
        "replicas": _COUNT,
        "labels": _STRING_MAP,
        "update_config": UPDATE_CONFIG,
        "rollback_config": UPDATE_CONFIG,
        "resources": Section({"limits": _LIMITS, "reservations": _RESERVATIONS}),
        "restart_policy": RESTART_POLICY,
        "placement": PLACEMENT,
        "endpoint_mode": string,
    },
    kept=("replicas",),
    always={"resources": dict, "placement": dict},
)

DEPENDENCY = Section(
    {
        "condition": one_of("service_started", "service_healthy", "service_completed_successfully"),
        "restart": boolean,
        "required": boolean,
    },
    required=("condition",),
    kept=("required",),
)
_HEALTH_CHECK_TIMES = ("interval", "timeout", "start_period", "start_interval")
HEALTH_CHECK = Section(
    {
        **dict.fromkeys(_HEALTH_CHECK_TIMES, duration),
        "test": _health_check_test,
        "retries": _COUNT,
        "disable": boolean,
    },
    kept=(*_HEALTH_CHECK_TIMES, "retries"),
)
SERVICE_NETWORK = Section(
    {
        **dict.fromkeys(("interface_name", "ipv4_address", "ipv6_address", "mac_address"), string),
        **dict.fromkeys(("aliases", "link_local_ips"), _STRINGS),
        **dict.fromkeys(("priority", "gw_priority"), _INTEGER),
        "driver_opts": _STRING_MAP,
    }
)
PORT = Section(
    {
        **dict.fromkeys(("name", "mode", "protocol", "app_protocol"), string),
        "host_ip": matching(is_ip_address, "an IP address"),
        "target": integer(1, PORT_MAX),
        "published": string_or_integer,
    },
    required=("target",),
)
BIND_OPTIONS = Section(
    {
        "propagation": string,
        "create_host_path": _create_host_path,
        "recursive": one_of("enabled", "disabled", "writable", "readonly"),
        "selinux": one_of("z", "Z"),
    },
    kept=("create_host_path",),
)
MOUNT = Section(
    {
        **dict.fromkeys(("source", "target", "consistency"), string),
        "type": one_of("bind", "volume", "tmpfs", "image", "npipe", "cluster"),
        "read_only": boolean,
        "bind": BIND_OPTIONS,
        "volume": Section({"labels": _STRING_MAP, "nocopy": boolean, "subpath": string}),
        "tmpfs": Section({"size": size, "mode": integer(0, 2**32 - 1)}),
        "image": Section({"subpath": string}),
    },
    required=("type", "target"),
    rule=_bind_has_source,
)
_ENV_FILE = Section(
    {"path": string, "required": boolean, "format": string}, required=("path",), kept=("required",)
)
_DEVICE = Section(dict.fromkeys(("source", "target", "permissions"), string), required=("source", "target"))

SERVICE = Section(
    {
        **dict.fromkeys(("image", "platform", "restart", "runtime", "stop_signal"), string),
        **dict.fromkeys(("domainname", "hostname", "mac_address", "network_mode"), string),
        **dict.fromkeys(("cgroup_parent", "cpuset", "ipc", "isolation", "userns_mode", "uts"), string),
        **dict.fromkeys(("user", "working_dir"), string),
        **dict.fromkeys(("attach", "init", "oom_kill_disable", "privileged", "read_only"), boolean),
        **dict.fromkeys(("stdin_open", "tty", "use_api_socket"), boolean),
        **dict.fromkeys(("cpu_period", "cpu_quota", "cpu_rt_period", "cpu_rt_runtime"), _INTEGER),
        **dict.fromkeys(("cpu_shares", "pids_limit"), _INTEGER),
        **dict.fromkeys(("mem_limit", "mem_reservation", "mem_swappiness", "memswap_limit"), size),
        **dict.fromkeys(("cap_add", "cap_drop", "dns", "dns_opt", "dns_search"), _STRINGS),
        **dict.fromkeys(("label_file", "links", "profiles", "tmpfs"), _STRINGS),
        **dict.fromkeys(("device_cgroup_rules", "external_links"), _UNIQUE_STRINGS),
        **dict.fromkeys(("security_opt", "volumes_from"), _UNIQUE_STRINGS),
        **dict.fromkeys(("annotations", "labels", "storage_opt", "sysctls"), _STRING_MAP),
        "blkio_config": BLOCK_IO,
        "build": BUILD,
        "cgroup": one_of("host", "private"),
        "command": command,
        "configs": list_of(FILE_REFERENCE),
        "container_name": matching(re.compile("[a-zA-Z0-9][a-zA-Z0-9_.-]").search, "a container's name"),
        "cpu_count": _COUNT,
        "cpu_percent": fraction,
        "cpus": fraction,
        "credential_spec": Section(dict.fromkeys(("config", "file", "registry"), string)),
        "depends_on": mapping_of(DEPENDENCY),
        "deploy": DEPLOY,
        "develop": DEVELOP,
        "devices": list_of(_DEVICE),
        "entrypoint": command,
        "env_file": list_of(_ENV_FILE),
        "environment": _VARIABLES,
        "expose": list_of(string_or_integer),
        "extra_hosts": _extra_hosts,
        "gpus": list_of(GPU_REQUEST),
        "group_add": list_of(string_or_integer, unique=True),
        "healthcheck": HEALTH_CHECK,
        "logging": Section({"driver": string, "options": _STRING_MAP}),
        "models": mapping_of(nullable(Section({"endpoint_var": string, "model_var": string}))),
        "networks": mapping_of(nullable(SERVICE_NETWORK)),
        "oom_score_adj": integer(-1000, 1000),
        "pid": nullable(string),
        "ports": list_of(PORT),
        "post_start": list_of(HOOK),
        "pre_start": list_of(PRE_START_HOOK),
        "pre_stop": list_of(HOOK),
        "provider": Section({"type": string, "options": mapping_of(_provider_option)}, required=("type",)),
        "pull_policy": matching(_PULL_POLICY.fullmatch, "always, never, missing, build, daily or weekly"),
        "pull_refresh_after": partial(_ignored, "is ignored, as it is by Docker Compose"),
        "scale": _COUNT,
        "secrets": list_of(FILE_REFERENCE),
        "shm_size": size,
        "stop_grace_period": duration,
        "ulimits": mapping_of(_ulimit),
        "volumes": list_of(MOUNT),
    },
    kept=("attach", "command", "entrypoint", "init", "scale", "stop_grace_period"),
    always={"command": lambda: None, "entrypoint": lambda: None},
)

_RESOURCE_KEYS = {"name": string, "external": boolean, "labels": _STRING_MAP}
_DRIVER_KEYS = {"driver": string, "driver_opts": _STRING_MAP}
_ADDRESS_POOL = Section(
    {**dict.fromkeys(("subnet", "gateway", "ip_range"), string), "aux_addresses": mapping_of(string)}
)
NETWORK = Section(
    {
        **_RESOURCE_KEYS,
        **_DRIVER_KEYS,
        **dict.fromkeys(("attachable", "enable_ipv4", "enable_ipv6", "internal"), boolean),
        "ipam": Section({"driver": string, "config": list_of(_ADDRESS_POOL), "options": mapping_of(string)}),
    },
    kept=("enable_ipv4", "enable_ipv6"),
    always={"ipam": dict},
)
VOLUME = Section({**_RESOURCE_KEYS, **_DRIVER_KEYS}, rule=_external_volume)
_FILE_KEYS = {**_RESOURCE_KEYS, "file": string, "environment": string, "template_driver": string}
SECRET = Section({**_FILE_KEYS, **_DRIVER_KEYS}, rule=partial(_one_source, ("file", "environment")))
CONFIG = Section(
    {**_FILE_KEYS, "content": string}, rule=partial(_one_source, ("file", "environment", "content"))
)
AI_MODEL = Section(
    {"name": string, "model": string, "context_size": _INTEGER, "runtime_flags": _STRINGS},
    required=("model",),
)
PROJECT = Section(
    {
        "version": partial(_ignored, "is obsolete and ignored: remove it"),
        "name": string,
        "services": mapping_of(SERVICE, checks_names=True),
        "networks": mapping_of(NETWORK),
        "volumes": mapping_of(VOLUME, checks_names=True),
        "secrets": mapping_of(SECRET, checks_names=True),
        "configs": mapping_of(CONFIG, checks_names=True),
        "models": mapping_of(AI_MODEL),
    },
    always={"services": dict},
)
