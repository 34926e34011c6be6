"""Every key of the Compose model changes the result of the conversion or gets a note, unless it has no effect."""

import copy
import functools
import itertools
import types
from collections.abc import Iterator
from typing import Any, get_args, get_origin, get_type_hints, is_typeddict

import pytest

from orchestra.features.compose.conversion.builds import plan_builds
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.model import Model
from orchestra.features.compose.project import Project
from tests.unit.features.compose.conversion.converting import NODES, MemoryFiles

# In the paths below, `*` is a name in a mapping or the first item of a list, and "services.*." is left out.

# The keys that are neither converted nor reported, with the reasons.
NO_EFFECT = {
    "profiles": "the loader applies it",
    "attach": "the command line applies it",
    "cpu_count": "Docker applies it only on Windows",
    "cpu_percent": "Docker applies it only on Windows",
    "logging.options": "nodes rotate logs themselves, and another driver gets a note",
    "ports.*.name": "it is a comment",
    "ports.*.mode": "Docker applies it only in Swarm",
    "volumes.*.consistency": "it is for Docker Desktop",
    "volumes.*.bind.selinux": "containers get no SELinux label, so they need none on their files",
    "networks.*.priority": "a pod has one interface",
    "networks.*.gw_priority": "a pod has one interface",
    "deploy.resources.limits.devices": "the schema has it only under reservations",
    "deploy.resources.limits.generic_resources": "the schema has it only under reservations",
    "deploy.resources.reservations.pids": "the schema has it only under limits",
    "/networks.*.attachable": "any pod may join a network",
    "/networks.*.labels": "a network is no object that could have them",
    "/networks.*.external": "its effect is the network's `name`",
    "/secrets.*.name": "it counts only with `external`",
    "/configs.*.name": "it counts only with `external`",
    "/models": "a service that uses one is refused",
}
# These get one note or are passed on as a whole, so the keys below them are not tried.
WHOLE = {
    "build", "develop", "blkio_config", "credential_spec", "provider", "gpus", "models", "deploy.rollback_config",
    "deploy.resources.reservations.devices", "deploy.resources.reservations.generic_resources",
    "/networks.*.ipam.config", *NO_EFFECT,
}  # fmt: skip
# The value to try, where the default for the type would not be valid.
VALUES: dict[str, Any] = {
    "build": {"context": "/project"},
    "cap_add": ["NET_ADMIN"],
    "cap_drop": ["ALL"],
    "cgroup": "host",
    "depends_on.*.condition": "service_healthy",
    "depends_on.*.required": False,
    "deploy.mode": "global",
    "deploy.endpoint_mode": "vip",
    "deploy.placement.constraints": ["node.hostname == n2"],
    "deploy.restart_policy.condition": "none",
    "deploy.update_config.order": "start-first",
    "device_cgroup_rules": ["c 189:* rwm"],
    "devices.*.source": "/dev/other",
    "devices.*.target": "/dev/other",
    "devices.*.permissions": "r",
    "gpus": [{"count": 1}],
    "deploy.resources.reservations.devices": [{"capabilities": ["gpu"]}],
    "dns": ["192.0.2.1"],
    "expose": ["80"],
    "external_links": ["db:alias"],
    "extra_hosts": ["nas=192.0.2.1"],
    "healthcheck.test": ["CMD", "true"],
    "links": ["other:alias"],
    "mem_swappiness": "10",
    "network_mode": "host",
    "pid": "host",
    "ipc": "host",
    "platform": "linux/arm64",
    "ports.*.host_ip": "127.0.0.1",
    "ports.*.protocol": "udp",
    "pull_policy": "always",
    "restart": "no",
    "security_opt": ["no-new-privileges:true"],
    "stop_signal": "SIGINT",
    "sysctls": {"net.core.somaxconn": "1024"},
    "tmpfs": ["/run"],
    "ulimits": {"nofile": 1024},
    "uts": "host",
    "volumes.*.type": "tmpfs",
    "volumes.*.source": "other",
    "volumes.*.bind.propagation": "rslave",
    "volumes.*.bind.recursive": "disabled",
    "volumes.*.bind.create_host_path": False,
    "volumes_from": ["other"],
    "secrets.*.source": "other",
    "configs.*.source": "other",
    "/networks.*.enable_ipv4": False,
    "/secrets.*.file": "/project/file",
    "/configs.*.file": "/project/file",
}
DURATIONS = ("interval", "timeout", "period", "delay", "window", "monitor")
NUMBERS = ("memory", "mem_limit", "reservation", "memswap_limit", "size", "published", "uid", "gid")
# By the beginning of a key's path: the keys that the service needs for it to matter.
NEIGHBORS: dict[str, dict[str, Any]] = {
    "cpu_period": {"cpu_quota": 5000},
    "depends_on": {"depends_on": {"*": {"condition": "service_started", "required": True}}},
    "deploy.restart_policy.max_attempts": {"deploy": {"restart_policy": {"condition": "on-failure"}}},
    "deploy.update_config": {"scale": 3},
    "devices": {"devices": [{"source": "/dev/snd"}]},
    "ports": {"ports": [{"target": 80, "published": "8080"}]},
    "pre_start": {"scale": 3, "pre_start": [{"command": ["true"]}]},
    "post_start": {"post_start": [{"command": ["true"]}]},
    "pre_stop": {"pre_stop": [{"command": ["true"]}]},
    "secrets": {"secrets": [{"source": "*", "mode": "0400"}]},
    "configs": {"configs": [{"source": "*", "mode": "0400"}]},
    "volumes": {"volumes": [{"type": "volume", "source": "*", "target": "/data"}]},
    "volumes.*.bind": {"volumes": [{"type": "bind", "source": "/srv", "target": "/data", "bind": {}}]},
    "volumes.*.volume": {"volumes": [{"type": "volume", "target": "/data"}]},
    "volumes.*.tmpfs": {"volumes": [{"type": "tmpfs", "target": "/data"}]},
    "volumes.*.image": {"volumes": [{"type": "image", "source": "files", "target": "/data"}]},
    "/volumes": {"volumes": [{"type": "volume", "source": "*", "target": "/data"}]},
    "/secrets": {"secrets": [{"source": "*"}]},
    "/configs": {"configs": [{"source": "*"}]},
}
# The model has one type for all hooks, but the schema has these keys only under `pre_start`.
NOT_IN_SCHEMA = {f"{hook}.*.{key}" for hook in ("post_start", "pre_stop") for key in ("image", "per_replica")}
# What `*` stands for in a mapping.
NAME = "one"


def _short(path: tuple[str | int, ...]) -> str:
    text = ".".join("*" if step in (0, NAME, "app") else str(step) for step in path)
    return text.removeprefix("services.*.") if path[0] == "services" else f"/{text}"


def _keys(annotation: Any, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], Any]]:
    """Yields the path and the type of each innermost key."""
    if get_origin(annotation) is types.UnionType:
        annotation = get_args(annotation)[0]
    origin = get_origin(annotation)
    item = get_args(annotation)[-1] if origin else None
    if get_origin(item) is types.UnionType:
        item = get_args(item)[0]
    if path and _short(path) in WHOLE:
        yield path, annotation
    elif is_typeddict(annotation):
        for key, each in get_type_hints(annotation).items():
            yield from _keys(each, (*path, key))
    elif is_typeddict(item):
        name = "app" if path == ("services",) else NAME
        yield from _keys(item, (*path, 0 if origin is list else name))
    else:
        yield path, annotation


def _value(key: str, annotation: Any) -> Any:
    if key in VALUES:
        return VALUES[key]
    if annotation is str:
        if key.endswith(DURATIONS):
            return "7s"
        return "4096" if key.endswith(NUMBERS) else "0555" if key.endswith(".mode") else "sample"
    if get_origin(annotation) is list:
        return ["sample"]
    return {bool: True, int: 2, float: 0.5}.get(annotation, {"sample": "sample"})


def _named(value: Any) -> Any:
    if isinstance(value, dict):
        return {_named(key): _named(each) for key, each in value.items()}
    return [_named(each) for each in value] if isinstance(value, list) else NAME if value == "*" else value


def _base(neighbors: str) -> dict[str, Any]:
    other = {"image": "other", "restart": "always", "networks": {NAME: None}}
    app = {
        "image": "app",
        "restart": "always",
        "networks": {NAME: {}},
        **_named(NEIGHBORS.get(neighbors, {})),
    }
    files = {NAME: {"name": f"shop_{NAME}", "content": "a"}, "other": {"name": "shop_other", "content": "b"}}
    return {
        "name": "shop",
        "services": {
            "app": app,
            NAME: other,
            "other": {**other, "volumes": [{"type": "volume", "target": "/other"}]},
        },
        "networks": {NAME: {"name": f"shop_{NAME}"}},
        "volumes": {name: {"name": f"shop_{name}"} for name in files},
        "secrets": files,
        "configs": copy.deepcopy(files),
    }


def _result(model: Any) -> object:
    project = Project(model, "/project", environment={"sample": "c"})
    conversion = convert(
        project, Target(nodes=NODES, existing=[], files=MemoryFiles({"/project/file": b"d"}), salt="fixed")
    )
    # A mere failure of validation would not show that the key is understood.
    assert "gives an invalid" not in "".join(map(str, conversion.notes))
    return conversion.objects, conversion.notes, plan_builds(project)


@functools.cache
def _base_result(neighbors: str) -> object:
    return _result(_base(neighbors))


KEYS = {_short(path): (path, each) for path, each in _keys(Model, ()) if _short(path) not in NOT_IN_SCHEMA}


@pytest.mark.parametrize("key", KEYS)
def test_a_key_is_converted_or_reported(key: str) -> None:
    path, annotation = KEYS[key]
    neighbors = max((each for each in NEIGHBORS if f"{key}.".startswith(f"{each}.")), key=len, default="")
    model = parent = _base(neighbors)
    for step, following in itertools.pairwise(path):
        parent = parent[step] if step == 0 else parent.setdefault(step, [{}] if following == 0 else {})
    parent[path[-1]] = _value(key, annotation)
    assert (_result(model) == _base_result(neighbors)) == (key in NO_EFFECT)


def test_the_tables_name_keys_of_the_model() -> None:
    assert {*NO_EFFECT, *WHOLE, *VALUES} <= KEYS.keys()
