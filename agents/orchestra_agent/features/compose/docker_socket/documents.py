"""Renders containers, networks, images, usage and events as the JSON of Docker's API. It does no I/O.

A field that could hold a password, such as `Command` or `Mounts`, is empty or missing.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeAlias

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import format_seconds
from orchestra.pb.docker_socket_v1_pb2 import Container, Usage
from orchestra_agent.features.compose.docker_socket.view import Event
from orchestra_agent.images.contract import has_registry_host

Document: TypeAlias = dict[str, object]

# How Go prints a time that is not set.
_NO_TIME: Final = "0001-01-01T00:00:00Z"
_BUILT_IN_NETWORKS: Final = {"host": "host", "none": "null"}
_HOUR: Final = 3600
_DAY: Final = 24 * _HOUR
# For each unit, the age in seconds from which Docker counts in it, and its length.
_AGE_UNITS: Final = (
    (730 * _DAY, "years", 365 * _DAY),
    (60 * _DAY, "months", 30 * _DAY),
    (14 * _DAY, "weeks", 7 * _DAY),
    (2 * _DAY, "days", _DAY),
    (2 * _HOUR, "hours", _HOUR),
)
_TRAFFIC_KEYS: Final = tuple(
    f"{direction}_{name}" for direction in ("rx", "tx") for name in ("bytes", "packets", "errors", "dropped")
)


def labels_of(container: Container) -> dict[str, str]:
    return {**container.image.labels, **container.labels}


def image_digest(container: Container) -> str:
    """Returns what Docker calls the image's ID, or "" until the node has the image."""
    return container.image_id.rpartition("@")[2]


def network_id(name: str) -> str:
    return hashlib.sha256(f"network {name}".encode()).hexdigest()


def _time(seconds: int) -> str:
    return format_seconds(seconds) if seconds else _NO_TIME


def format_ns(time_ns: int) -> str:
    """Formats a time as in a log's records."""
    seconds, nanoseconds = divmod(time_ns, NS_PER_SECOND)
    return f"{format_seconds(seconds).removesuffix('Z')}.{nanoseconds:09d}Z"


def _age(seconds: int) -> str:
    if seconds < 60:
        return {0: "Less than a second", 1: "1 second"}.get(max(0, seconds), f"{seconds} seconds")
    if seconds < _HOUR:
        return "About a minute" if seconds < 120 else f"{seconds // 60} minutes"
    # Docker rounds to whole hours.
    seconds += _HOUR // 2
    ages = (f"{seconds // length} {unit}" for least, unit, length in _AGE_UNITS if seconds >= least)
    return next(ages, "About an hour")


def _status_text(container: Container, now: int) -> str:
    up = f"Up {_age(now - container.started)}"
    ended = f"({container.exit_code}) {_age(now - (container.finished or now))} ago"
    match container.state, container.health:
        case "paused", _:
            return f"{up} (Paused)"
        case "running", "":
            return up
        case "running", health:
            return f"{up} (health: starting)" if health == "starting" else f"{up} ({health})"
        case "restarting", _:
            return f"Restarting {ended}"
        case "exited", _:
            return f"Exited {ended}"
        case "removing", _:
            return "Removal In Progress"
    return "Created"


def _bindings(container: Container) -> dict[str, list[tuple[str, int]]]:
    """Returns the host's addresses and ports of each exposed port, such as "80/tcp"."""
    bindings: dict[str, list[tuple[str, int]]] = {}
    for text in container.image.exposed_ports:
        number, _, protocol = text.partition("/")
        if number.isascii() and number.isdecimal() and len(number) <= 5:
            bindings[f"{number}/{protocol or 'tcp'}"] = []
    for port in container.ports:
        published = bindings.setdefault(f"{port.number}/{port.protocol}", [])
        if port.host_port:
            published.append((port.host_ip or "0.0.0.0", port.host_port))
    return bindings


def _open_ports(container: Container) -> dict[str, list[tuple[str, int]]]:
    return _bindings(container) if container.addresses else {}


def _binding_documents(published: Iterable[tuple[str, int]]) -> list[Document] | None:
    return [{"HostIp": host_ip, "HostPort": str(port)} for host_ip, port in published] or None


def _address(container: Container, *, is_ipv6: bool) -> str:
    return next((each for each in container.addresses if (":" in each) == is_ipv6), "")


def _endpoint_id(container: Container, network: str) -> str:
    return hashlib.sha256(f"{container.id} {network}".encode()).hexdigest()


def _networks(container: Container, *, with_aliases: bool) -> dict[str, Document]:
    ipv4 = _address(container, is_ipv6=False)
    ipv6 = _address(container, is_ipv6=True)
    return {
        name: {
            "IPAMConfig": None,
            "Links": None,
            "Aliases": [container.name, container.service] if with_aliases and container.addresses else None,
            "DriverOpts": None,
            "NetworkID": network_id(name),
            "EndpointID": _endpoint_id(container, name) if container.addresses else "",
            "Gateway": "",
            "IPAddress": ipv4,
            "IPPrefixLen": 32 if ipv4 else 0,
            "IPv6Gateway": "",
            "GlobalIPv6Address": ipv6,
            "GlobalIPv6PrefixLen": 128 if ipv6 else 0,
            "MacAddress": "",
        }
        for name in container.networks
    }


def container_summary(container: Container, now_seconds: int) -> Document:
    """Returns an item of /containers/json."""
    ports: list[Document] = []
    for key, published in _open_ports(container).items():
        number, _, protocol = key.partition("/")
        private: Document = {"PrivatePort": int(number), "Type": protocol}
        ports += [{"IP": ip, **private, "PublicPort": port} for ip, port in published] or [private]
    return {
        "Id": container.id,
        "Names": [f"/{container.name}"],
        "Image": container.image_name,
        "ImageID": image_digest(container),
        "Command": "",
        "Created": container.created,
        "Ports": ports,
        "Labels": labels_of(container),
        "State": container.state,
        "Status": _status_text(container, now_seconds),
        "HostConfig": {"NetworkMode": container.network_mode},
        "NetworkSettings": {"Networks": _networks(container, with_aliases=False)},
        "Mounts": [],
    }


def container_details(container: Container) -> Document:
    """Returns the answer to /containers/ID/json."""
    state: Document = {
        "Status": container.state,
        "Running": container.state in ("running", "paused", "restarting"),
        "Paused": container.state == "paused",
        "Restarting": container.state == "restarting",
        "OOMKilled": container.is_oom_killed,
        "Dead": False,
        "Pid": 0,
        "ExitCode": container.exit_code,
        "Error": "",
        "StartedAt": _time(container.started),
        "FinishedAt": _time(container.finished),
    }
    if container.health:
        failures = 1 if container.health == "unhealthy" else 0
        state["Health"] = {"Status": container.health, "FailingStreak": failures, "Log": []}
    bindings = _bindings(container)
    return {
        "Id": container.id,
        "Created": _time(container.created),
        "Path": "",
        "Args": [],
        "State": state,
        "Image": image_digest(container),
        "Name": f"/{container.name}",
        "RestartCount": container.restart_count,
        "Platform": "linux",
        "HostConfig": {
            "NetworkMode": container.network_mode,
            "LogConfig": {"Type": "json-file", "Config": {}},
            "PortBindings": {key: _binding_documents(each) for key, each in bindings.items() if each},
            "RestartPolicy": {"Name": container.restart_policy, "MaximumRetryCount": 0},
        },
        "Mounts": [],
        "Config": {
            "Hostname": container.hostname,
            "ExposedPorts": {key: {} for key in bindings},
            "Tty": container.tty,
            "Image": container.image_name,
            "Labels": labels_of(container),
        },
        "NetworkSettings": {
            "Ports": {key: _binding_documents(each) for key, each in _open_ports(container).items()},
            "IPAddress": _address(container, is_ipv6=False) if "bridge" in container.networks else "",
            "Networks": _networks(container, with_aliases=True),
        },
    }


def network_driver(name: str) -> str:
    return _BUILT_IN_NETWORKS.get(name, "bridge")


def network_details(name: str, members: Sequence[Container], *, with_containers: bool) -> Document:
    """Returns the answer to /networks/ID, or without the containers an item of /networks."""
    attached: dict[str, Document] = {}
    for each in members:
        ipv4 = _address(each, is_ipv6=False)
        ipv6 = _address(each, is_ipv6=True)
        if with_containers and each.addresses:
            attached[each.id] = {
                "Name": each.name,
                "EndpointID": _endpoint_id(each, name),
                "MacAddress": "",
                "IPv4Address": ipv4 and f"{ipv4}/32",
                "IPv6Address": ipv6 and f"{ipv6}/128",
            }
    return {
        "Name": name,
        "Id": network_id(name),
        "Created": _time(min(each.created for each in members)),
        "Scope": "local",
        "Driver": network_driver(name),
        "EnableIPv6": any(_address(each, is_ipv6=True) for each in members),
        "IPAM": {"Driver": "default", "Options": None, "Config": []},
        "Internal": False,
        "Attachable": False,
        "Ingress": False,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": attached,
        "Options": {},
        "Labels": {},
    }


def familiar_name(reference: str) -> str:
    """Returns an image's name as Docker shows it: with a tag or a digest, and without Docker Hub's host."""
    name = reference.removeprefix("docker.io/").removeprefix("library/")
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def _image_names(users: Sequence[Container]) -> Document:
    first = users[0]
    tags = {familiar_name(each.image_name.partition("@")[0]) for each in users}
    return {
        "Id": image_digest(first),
        "RepoTags": sorted(tags),
        # As with a local build, no registry has an image that the masters store.
        "RepoDigests": [familiar_name(first.image_id)] if has_registry_host(first.image_id) else [],
        "Size": first.image.size_bytes,
    }


def image_summary(users: Sequence[Container]) -> Document:
    """Returns an item of /images/json, given the containers that run the image."""
    return _image_names(users) | {
        "ParentId": "",
        "Created": min(each.created for each in users),
        "SharedSize": -1,
        "Labels": dict(users[0].image.labels),
        "Containers": len(users),
    }


def image_details(users: Sequence[Container]) -> Document:
    """Returns the answer to /images/NAME/json, given the containers that run the image."""
    image = users[0].image
    return _image_names(users) | {
        "Config": {"Labels": dict(image.labels), "ExposedPorts": {key: {} for key in image.exposed_ports}},
        "Architecture": image.architecture,
        "Os": "linux",
    }


def event_attributes(event: Event) -> dict[str, str]:
    container = event.container
    return {**labels_of(container), "image": container.image_name, "name": container.name, **event.attributes}


def event_message(event: Event) -> Document:
    return {
        "status": event.action,
        "id": event.container.id,
        "from": event.container.image_name,
        "Type": "container",
        "Action": event.action,
        "Actor": {"ID": event.container.id, "Attributes": event_attributes(event)},
        "scope": "local",
        "time": event.time_ns // NS_PER_SECOND,
        "timeNano": event.time_ns,
    }


def _cpu_stats(usage: Usage) -> Document:
    values = dict(usage.values)
    stats: Document = {
        "cpu_usage": {
            "total_usage": values.get("cpu_ns", 0),
            "usage_in_kernelmode": values.get("system_ns", 0),
            "usage_in_usermode": values.get("user_ns", 0),
        },
        "throttling_data": {
            "periods": values.get("periods", 0),
            "throttled_periods": values.get("throttled_periods", 0),
            "throttled_time": values.get("throttled_ns", 0),
        },
    }
    if usage.read_ns:
        cores = values.get("cores", 1)
        # The time of all cores, of which clients use only differences. It must stay a 64-bit number.
        stats["system_cpu_usage"] = usage.read_ns % (10**16) * cores
        stats["online_cpus"] = cores
    return stats


def _memory_stats(values: Mapping[str, int]) -> Document:
    working_set = values.get("working_set_bytes", 0)
    used = max(working_set, values.get("usage_bytes", 0))
    # Clients subtract this from the usage. It has one name with cgroup v1, and another with v2.
    inactive = dict.fromkeys(("total_inactive_file", "inactive_file"), used - working_set)
    return {"usage": used, "stats": inactive, "limit": values.get("limit_bytes", 0)}


def container_stats(container: Container, usage: Usage, previous: Usage) -> Document:
    """Returns a sample of /containers/ID/stats. An empty `Usage` stands for a missing measurement."""
    values = dict(usage.values)
    stats: Document = {
        "read": format_ns(usage.read_ns) if usage.read_ns else _NO_TIME,
        "preread": format_ns(previous.read_ns) if previous.read_ns else _NO_TIME,
        "pids_stats": {"current": values["processes"]} if "processes" in values else {},
        "blkio_stats": {"io_service_bytes_recursive": []},
        "num_procs": 0,
        "storage_stats": {},
        "cpu_stats": _cpu_stats(usage),
        "precpu_stats": _cpu_stats(previous),
        "memory_stats": _memory_stats(values) if values else {},
        "name": f"/{container.name}",
        "id": container.id,
    }
    if container.addresses and "rx_bytes" in values:
        stats["networks"] = {"eth0": {key: values.get(key, 0) for key in _TRAFFIC_KEYS}}
    return stats
