"""Writes a node's counters as a kubelet does. What was not measured is left out."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, Final

from orchestra.aio.prometheus import Metrics
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import format_seconds, format_time
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics

Values = Mapping[str, int]

# For each of the agent's counters: the end of its series' name, and its help.
_RESOURCE: Final = {
    "cpu_ns": ("cpu_usage_seconds_total", "CPU time spent, in seconds."),
    "working_set_bytes": ("memory_working_set_bytes", "Memory in use that the kernel cannot drop."),
}
_STARTED: Final = {"started_ns": ("start_time_seconds", "The start, in Unix time.")}
_CADVISOR: Final = {
    **_RESOURCE,
    **_STARTED,
    "user_ns": ("cpu_user_seconds_total", "CPU time spent in programs, in seconds."),
    "system_ns": ("cpu_system_seconds_total", "CPU time spent in the kernel, in seconds."),
    "periods": ("cpu_cfs_periods_total", "Periods in which the CPU limit applied."),
    "throttled_periods": ("cpu_cfs_throttled_periods_total", "Periods in which the CPU limit was reached."),
    "throttled_ns": ("cpu_cfs_throttled_seconds_total", "Time spent waiting at the CPU limit, in seconds."),
    "usage_bytes": ("memory_usage_bytes", "Memory in use, with caches."),
    "rss_bytes": ("memory_rss", "Anonymous memory, in bytes."),
    "cache_bytes": ("memory_cache", "Page cache, in bytes."),
    "oom_kills": ("oom_events_total", "Processes killed for lack of memory."),
    "processes": ("processes", "Processes."),
    "rootfs_bytes": ("fs_usage_bytes", "Disk space in use."),
    "fs_bytes": ("fs_usage_bytes", "Disk space in use."),
    "fs_capacity_bytes": ("fs_limit_bytes", "The size of the disk."),
    "fs_inodes": ("fs_inodes_total", "Inodes of the disk."),
    "fs_inodes_free": ("fs_inodes_free", "Free inodes of the disk."),
    **{
        f"{way}_{name}": (
            f"network_{word}_{series}_total",
            f"{series.capitalize().replace('_', ' ')}, {word}.",
        )
        for way, word in (("rx", "receive"), ("tx", "transmit"))
        for name, series in (
            ("bytes", "bytes"),
            ("packets", "packets"),
            ("errors", "errors"),
            ("dropped", "packets_dropped"),
        )
    },
}
_MACHINE: Final = {"cores": ("cpu_cores", "Processors."), "memory_bytes": ("memory_bytes", "Memory.")}
# The fields of a summary's blocks, each with the agent's counter.
_BLOCKS: Final = {
    "cpu": {"usageNanoCores": "cpu_nanos", "usageCoreNanoSeconds": "cpu_ns"},
    "memory": {
        "availableBytes": "available_bytes",
        "usageBytes": "usage_bytes",
        "workingSetBytes": "working_set_bytes",
        "rssBytes": "rss_bytes",
        "pageFaults": "page_faults",
        "majorPageFaults": "major_page_faults",
    },
    "rlimit": {"maxpid": "pids_max", "curproc": "threads"},
}
# The same for blocks about what something uses of the node's disk. They also have the fields of _DISK.
_DISK_BLOCKS: Final = {
    "rootfs": {"usedBytes": "rootfs_bytes", "inodesUsed": "rootfs_inodes"},
    "logs": {"usedBytes": "logs_bytes", "inodesUsed": "logs_inodes"},
    "ephemeral-storage": {"usedBytes": "ephemeral_bytes", "inodesUsed": "ephemeral_inodes"},
    "fs": {"usedBytes": "fs_bytes", "inodesUsed": "fs_inodes_used"},
}
_DISK: Final = {
    "availableBytes": "fs_available_bytes",
    "capacityBytes": "fs_capacity_bytes",
    "inodesFree": "fs_inodes_free",
    "inodes": "fs_inodes",
}
_INTERFACE: Final = {
    "rxBytes": "rx_bytes",
    "rxErrors": "rx_errors",
    "txBytes": "tx_bytes",
    "txErrors": "tx_errors",
}


class Pages:
    """The pages of one node, at one time."""

    def __init__(self, node: str, pods: Iterable[core.Pod], stats: metrics.NodeStats, now_ns: int) -> None:
        self._node = node
        self._pods = {pod.metadata.uid: pod for pod in pods}
        self._now = format_seconds(now_ns // NS_PER_SECOND)
        # By the pod's uid, and then by container or by interface. "" stands for the node or a whole pod.
        self._values: dict[str, dict[str, dict[str, int]]] = defaultdict(lambda: defaultdict(dict))
        self._interfaces: dict[str, dict[str, Values]] = defaultdict(dict)
        for each in stats.counters:
            if each.interface:
                self._interfaces[each.uid][each.interface] = each.values
            else:
                self._values[each.uid][each.container].update(each.values)
        self._counters = stats.counters
        # An agent before 0.5.0 sends rates alone. With a later one, a container that has a rate and no
        # counters has ended between the two measurements.
        has_counters = any("cpu_ns" in each.values for each in stats.counters)
        for pod in stats.pods:
            for name, usage in (("", pod.usage), *((each.name, each.usage) for each in pod.containers)):
                if name in self._values[pod.uid] or not has_counters:
                    values = self._values[pod.uid][name]
                    values["cpu_millis"] = usage.cpu_millis
                    values.setdefault("working_set_bytes", usage.memory_bytes)

    def running_pods(self) -> list[core.Pod]:
        """Returns /runningpods: the names of the pods and containers that have processes, with the images."""
        found = []
        for each in self._counters:
            known = self._pods.get(each.uid, core.Pod())
            name = each.name or known.metadata.name
            if not name or each.container or each.interface:
                continue
            pod = core.Pod()
            pod.metadata.name = name
            pod.metadata.namespace = each.namespace or known.metadata.namespace
            pod.metadata.uid = each.uid
            images = _images(known)
            for container in filter(None, self._values[each.uid]):
                pod.spec.containers.add(name=container, image=images.get(container, ""))
            found.append(pod)
        return found

    def resource(self) -> str:
        """Returns /metrics/resource."""
        page = Metrics()
        _add(page, "node", _RESOURCE, self._values[""][""], {})
        for uid, pod in self._pods.items():
            labels = {"namespace": pod.metadata.namespace, "pod": pod.metadata.name}
            for name, values in self._values[uid].items():
                if name:
                    _add(page, "container", _RESOURCE | _STARTED, values, {"container": name, **labels})
                else:
                    _add(page, "pod", _RESOURCE, values, labels)
        return page.text()

    def cadvisor(self) -> str:
        """Returns /metrics/cadvisor. Dashboards tell containers from pods by `image` and `name`."""
        page = Metrics()
        _add(page, "machine", _MACHINE, self._values[""][""], {})
        for uid, pod in (("", core.Pod()), *self._pods.items()):
            images = _images(pod)
            group = f"/kubepods/pod{uid}" if uid else "/"
            labels = {
                "container": "",
                "id": group,
                "image": "",
                "name": "",
                "namespace": pod.metadata.namespace,
                "pod": pod.metadata.name,
            }
            for name, values in self._values[uid].items():
                own = {
                    "container": name,
                    "id": f"{group}/{name}",
                    # A container without an image runs a program of the node.
                    "image": images.get(name) or "node",
                    "name": f"{uid}/{name}",
                }
                _add(page, "container", _CADVISOR, values, labels | own if name else labels)
            sandbox = {"id": f"{group}/sandbox", "image": "sandbox", "name": uid} if uid else {}
            for name, counted in self._interfaces[uid].items():
                _add(page, "container", _CADVISOR, counted, {**labels, **sandbox, "interface": name})
        return page.text()

    def summary(self) -> dict[str, Any]:
        """Returns /stats/summary."""
        pods = [
            {
                "podRef": {"name": pod.metadata.name, "namespace": pod.metadata.namespace, "uid": uid},
                "startTime": format_time(pod.status.startTime),
                "containers": self._containers(uid),
                **self._whole(uid),
            }
            for uid, pod in self._pods.items()
            if self._values[uid]
        ]
        node = {"nodeName": self._node, **self._whole("")}
        if system := self._containers(""):
            node["systemContainers"] = system
        if "fs" in node:
            # Images and writable layers are in the agent's data directory too.
            node["runtime"] = {"imageFs": node["fs"], "containerFs": node["fs"]}
        return {"node": node, "pods": pods}

    def _containers(self, uid: str) -> list[dict[str, Any]]:
        return [{"name": name, **self._blocks(values)} for name, values in self._values[uid].items() if name]

    def _whole(self, uid: str) -> dict[str, Any]:
        own = self._values[uid][""]
        found = self._blocks(own)
        if uid and "processes" in own:
            found["process_stats"] = {"process_count": own["processes"]}
        interfaces = [
            {"name": name, **_picked(_INTERFACE, values)} for name, values in self._interfaces[uid].items()
        ]
        if interfaces:
            usual = next((each for each in interfaces if each["name"] == "eth0"), {"name": ""})
            found["network"] = {"time": self._now, **usual, "interfaces": interfaces}
        return found

    def _blocks(self, values: Values) -> dict[str, Any]:
        if "cpu_millis" in values:
            values = {**values, "cpu_nanos": values["cpu_millis"] * 1_000_000}
        found: dict[str, Any] = {}
        if "started_ns" in values:
            found["startTime"] = format_seconds(values["started_ns"] // NS_PER_SECOND)
        for name, fields in _BLOCKS.items():
            if picked := _picked(fields, values):
                found[name] = {"time": self._now, **picked}
        for name, fields in _DISK_BLOCKS.items():
            if picked := _picked(fields, values):
                found[name] = {"time": self._now, **_picked(_DISK, self._values[""][""]), **picked}
        return found


def _images(pod: core.Pod) -> dict[str, str]:
    status = pod.status
    statuses = (*status.containerStatuses, *status.initContainerStatuses, *status.ephemeralContainerStatuses)
    return {each.name: each.image for each in statuses}


def _picked(fields: Mapping[str, str], values: Values) -> dict[str, int]:
    return {field: values[key] for field, key in fields.items() if key in values}


def _add(
    page: Metrics,
    start: str,
    series: Mapping[str, tuple[str, str]],
    values: Values,
    labels: Mapping[str, str],
) -> None:
    for key, (name, help_) in series.items():
        if key in values:
            add = page.counter if name.endswith("_total") and key != "fs_inodes" else page.gauge
            add(
                f"{start}_{name}",
                help_,
                values[key] / NS_PER_SECOND if key.endswith("_ns") else values[key],
                **labels,
            )
