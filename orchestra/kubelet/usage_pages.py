"""Renders the responses ("pages") of a kubelet's endpoints, such as /metrics/cadvisor and /stats/summary.

The agent reports named integers in a `NodeStats` message. All are called "counters", whether they only grow
(`cpu_ns`) or are gauges (`rss_bytes`). The message's list `counters` has one entry for the node and for each
pod, container, interface, block device and volume. An entry's `values` maps counter names to integers, and
omits the counters that the agent has not measured.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, Final

from orchestra.aio.prometheus import Metrics
from orchestra.aio.prometheus.families import Kind, Series
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import format_seconds, format_time
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics

# Values by the name of the agent's counter.
Values = Mapping[str, int]

# The next four tables map an agent's counter to a Prometheus series: its name without the prefix (such as
# `container_`), and its help text.
_RESOURCE_SERIES: Final = {
    "cpu_ns": ("cpu_usage_seconds_total", "CPU time spent, in seconds."),
    "working_set_bytes": ("memory_working_set_bytes", "Memory in use that the kernel cannot reclaim."),
}
_START_TIME_SERIES: Final = {"started_ns": ("start_time_seconds", "Start time, in Unix time.")}
CADVISOR_SERIES: Final = {
    **_RESOURCE_SERIES,
    **_START_TIME_SERIES,
    "user_ns": ("cpu_user_seconds_total", "CPU time spent in user mode, in seconds."),
    "system_ns": ("cpu_system_seconds_total", "CPU time spent in the kernel, in seconds."),
    "periods": ("cpu_cfs_periods_total", "Periods in which the CPU limit applied."),
    "throttled_periods": ("cpu_cfs_throttled_periods_total", "Periods in which the CPU limit was reached."),
    "throttled_ns": ("cpu_cfs_throttled_seconds_total", "Time spent waiting at the CPU limit, in seconds."),
    "usage_bytes": ("memory_usage_bytes", "Memory in use, with caches."),
    "rss_bytes": ("memory_rss", "Anonymous memory, in bytes."),
    "cache_bytes": ("memory_cache", "Page cache, in bytes."),
    "mapped_bytes": ("memory_mapped_file", "Files that are mapped into memory, in bytes."),
    "swap_bytes": ("memory_swap", "Swap in use, in bytes."),
    "peak_bytes": ("memory_max_usage_bytes", "The most memory that was ever in use, with caches."),
    "limit_hits": ("memory_failcnt", "How often the memory limit was reached."),
    "limit_bytes": ("spec_memory_limit_bytes", "The memory limit, or 0 if there is none."),
    "cpu_shares": ("spec_cpu_shares", "The CPU request, in 1024ths of a core."),
    "cpu_period_us": ("spec_cpu_period", "The length of a period, in microseconds."),
    "cpu_quota_us": ("spec_cpu_quota", "The CPU limit, in microseconds per period."),
    "seen_seconds": ("last_seen", "The time of the measurement, in Unix time."),
    "reads": ("fs_reads_total", "Reads from a block device. Only with cgroup v2."),
    "writes": ("fs_writes_total", "Writes to a block device. Only with cgroup v2."),
    "read_bytes": ("fs_reads_bytes_total", "Bytes read from a block device. Only with cgroup v2."),
    "written_bytes": ("fs_writes_bytes_total", "Bytes written to a block device. Only with cgroup v2."),
    "oom_kills": ("oom_events_total", "Processes killed for lack of memory."),
    "processes": ("processes", "The number of processes."),
    # A container has the first of these two counters, and the node has the second.
    "rootfs_bytes": ("fs_usage_bytes", "Disk space in use."),
    "fs_bytes": ("fs_usage_bytes", "Disk space in use."),
    "fs_capacity_bytes": ("fs_limit_bytes", "The size of the disk."),
    "fs_inodes": ("fs_inodes_total", "Inodes of the disk."),
    "fs_inodes_free": ("fs_inodes_free", "Free inodes of the disk."),
    **{
        f"psi_{resource}_{scope}_ns": (
            f"pressure_{resource}_{state}_seconds_total",
            f"Time in which {tasks} waited for {resource}. Pods have it only with cgroup v2.",
        )
        for resource in ("cpu", "memory", "io")
        for scope, state, tasks in (("some", "waiting", "some task"), ("full", "stalled", "all tasks"))
    },
    **{
        f"{counter_prefix}_{counter}": (
            f"network_{direction}_{series}_total",
            f"{series.capitalize().replace('_', ' ')} in the interface's {direction} direction.",
        )
        for counter_prefix, direction in (("rx", "receive"), ("tx", "transmit"))
        for counter, series in (
            ("bytes", "bytes"),
            ("packets", "packets"),
            ("errors", "errors"),
            ("dropped", "packets_dropped"),
        )
    },
}
MACHINE_SERIES: Final = {
    "cores": ("cpu_cores", "The number of CPU cores."),
    "memory_bytes": ("memory_bytes", "Total memory."),
}
# A "block" is a JSON object in /stats/summary, such as `cpu`. This maps each block's fields to counters.
# The agent does not send `cpu_nanocores`. It is computed from `cpu_millis`, the current usage in millicores.
_BLOCKS: Final = {
    "cpu": {"usageNanoCores": "cpu_nanocores", "usageCoreNanoSeconds": "cpu_ns"},
    "memory": {
        "availableBytes": "available_bytes",
        "usageBytes": "usage_bytes",
        "workingSetBytes": "working_set_bytes",
        "rssBytes": "rss_bytes",
        "pageFaults": "page_faults",
        "majorPageFaults": "major_page_faults",
    },
    "swap": {"swapUsageBytes": "swap_bytes"},
    "rlimit": {"maxpid": "pids_max", "curproc": "threads"},
}
# The same for the blocks about the use of the node's disk. Each also gets the fields of _NODE_DISK_FIELDS.
_DISK_BLOCKS: Final = {
    "rootfs": {"usedBytes": "rootfs_bytes", "inodesUsed": "rootfs_inodes"},
    "logs": {"usedBytes": "logs_bytes", "inodesUsed": "logs_inodes"},
    "ephemeral-storage": {"usedBytes": "ephemeral_bytes", "inodesUsed": "ephemeral_inodes"},
    "fs": {"usedBytes": "fs_bytes", "inodesUsed": "fs_inodes_used"},
}
_NODE_DISK_FIELDS: Final = {
    "availableBytes": "fs_available_bytes",
    "capacityBytes": "fs_capacity_bytes",
    "inodesFree": "fs_inodes_free",
    "inodes": "fs_inodes",
}
_VOLUME_FIELDS: Final = {
    "availableBytes": "volume_available_bytes",
    "capacityBytes": "volume_capacity_bytes",
    "usedBytes": "volume_used_bytes",
    "inodesFree": "volume_inodes_free",
    "inodes": "volume_inodes",
    "inodesUsed": "volume_inodes_used",
}
# The members of the summary's objects that are left out if only CPU and memory are requested.
_NOT_CPU_OR_MEMORY: Final = (*_DISK_BLOCKS, "io", "network", "process_stats", "rlimit", "runtime", "volume")
_INTERFACE_FIELDS: Final = {
    "rxBytes": "rx_bytes",
    "rxErrors": "rx_errors",
    "txBytes": "tx_bytes",
    "txErrors": "tx_errors",
}


class KubeletPages:
    """Renders the pages of one node from one set of measurements."""

    def __init__(self, node: str, pods: Iterable[core.Pod], stats: metrics.NodeStats, now_ns: int) -> None:
        self._node = node
        self._pods = {pod.metadata.uid: pod for pod in pods}
        self._now_seconds = now_ns / NS_PER_SECOND
        self._now = format_seconds(now_ns // NS_PER_SECOND)
        # `_values[uid][container]` and `_interfaces[uid][interface]` have the counters of a pod's container
        # or interface. `_values[uid][""]` has the pod's totals. The UID "" stands for the node: it has totals
        # too, and its containers are Kubernetes' "system containers", such as `kubelet` and `runtime`.
        self._values: dict[str, dict[str, dict[str, int]]] = defaultdict(lambda: defaultdict(dict))
        self._interfaces: dict[str, dict[str, Values]] = defaultdict(dict)
        # By the pod's UID.
        self._volumes: dict[str, list[metrics.Counters]] = defaultdict(list)
        # By the pod's UID and the container's name.
        self._devices: dict[tuple[str, str], list[metrics.Counters]] = defaultdict(list)
        for each in stats.counters:
            if each.volume:
                self._volumes[each.uid].append(each)
            elif each.device:
                self._devices[each.uid, each.container].append(each)
            elif each.interface:
                self._interfaces[each.uid][each.interface] = each.values
            else:
                values = self._values[each.uid][each.container]
                values.update(each.values)
                if "started_ns" in values:
                    values["seen_seconds"] = now_ns // NS_PER_SECOND
        self._counters = stats.counters
        # Merge in `stats.pods`, a separate measurement of the current CPU and memory usage. Skip a container
        # that has no counters, because it has exited between the two measurements.
        for pod in stats.pods:
            for name, usage in (("", pod.usage), *((each.name, each.usage) for each in pod.containers)):
                if name in self._values[pod.uid]:
                    values = self._values[pod.uid][name]
                    values["cpu_millis"] = usage.cpu_millis
                    values.setdefault("working_set_bytes", usage.memory_bytes)

    def running_pods(self) -> list[core.Pod]:
        """Returns /runningpods: the names of the pods and containers that have processes, with the images."""
        result = []
        for each in self._counters:
            # The entry with a pod's totals has the pod's name and namespace, since a pod may still run after
            # its object is deleted.
            if not each.name or each.container or each.interface or each.volume or each.device:
                continue
            pod = core.Pod()
            pod.metadata.name = each.name
            pod.metadata.namespace = each.namespace
            pod.metadata.uid = each.uid
            images = _images(self._pods.get(each.uid, core.Pod()))
            for container in filter(None, self._values[each.uid]):
                pod.spec.containers.add(name=container, image=images.get(container, ""))
            result.append(pod)
        return result

    def resource(self) -> Metrics:
        """Returns /metrics/resource. metrics-server needs the timestamps of its samples for rates."""
        page = Metrics(timestamp=self._now_seconds)
        _add_samples(page, "node", _RESOURCE_SERIES, self._values[""][""], {})
        for uid, pod in self._pods.items():
            labels = {"namespace": pod.metadata.namespace, "pod": pod.metadata.name}
            for name, values in self._values[uid].items():
                if name:
                    _add_samples(
                        page,
                        "container",
                        _RESOURCE_SERIES | _START_TIME_SERIES,
                        values,
                        {"container": name, **labels},
                    )
                else:
                    _add_samples(page, "pod", _RESOURCE_SERIES, values, labels)
        return page

    def cadvisor(self) -> Metrics:
        """Returns /metrics/cadvisor.

        The labels `image` and `name` are empty for a pod's totals. Common PromQL queries rely on that.
        """
        page = Metrics()
        _add_samples(page, "machine", MACHINE_SERIES, self._values[""][""], {})
        for uid, pod in (("", core.Pod()), *self._pods.items()):
            images = _images(pod)
            cgroup = f"/kubepods/pod{uid}" if uid else "/"
            labels = {
                "container": "",
                "id": cgroup,
                "image": "",
                "name": "",
                "namespace": pod.metadata.namespace,
                "pod": pod.metadata.name,
            }
            for name, values in self._values[uid].items():
                container_labels = {
                    "container": name,
                    "id": f"{cgroup}/{name}",
                    # Orchestra allows a container without an image, which runs a program installed on the
                    # node. It gets the placeholder "node", because an empty label would mean a pod's totals.
                    "image": images.get(name) or "node",
                    "name": f"{uid}/{name}",
                }
                own_labels = (labels | container_labels) if name else labels
                _add_samples(page, "container", CADVISOR_SERIES, values, own_labels)
                for each in self._devices[uid, name]:
                    device_labels = {**own_labels, "device": each.device}
                    _add_samples(page, "container", CADVISOR_SERIES, each.values, device_labels)
            # All containers of a pod share its network. Its series get the labels of a container "sandbox".
            sandbox = {"id": f"{cgroup}/sandbox", "image": "sandbox", "name": uid} if uid else {}
            for name, interface_values in self._interfaces[uid].items():
                _add_samples(
                    page,
                    "container",
                    CADVISOR_SERIES,
                    interface_values,
                    {**labels, **sandbox, "interface": name},
                )
        return page

    def summary(self, *, only_cpu_and_memory: bool = False) -> dict[str, Any]:
        """Returns /stats/summary."""
        pods: list[dict[str, Any]] = [
            {
                "podRef": {"name": pod.metadata.name, "namespace": pod.metadata.namespace, "uid": uid},
                "startTime": format_time(pod.status.startTime),
                "containers": self._containers(uid),
                **self._total_blocks(uid),
            }
            for uid, pod in self._pods.items()
            if self._values[uid]
        ]
        node = {"nodeName": self._node, **self._total_blocks("")}
        if system := self._containers(""):
            node["systemContainers"] = system
        if "fs" in node:
            # `fs` is the file system of the agent's data directory. Images and writable layers are there too.
            node["runtime"] = {"imageFs": node["fs"], "containerFs": node["fs"]}
        if only_cpu_and_memory:
            for each in (node, *pods, *(container for pod in pods for container in pod["containers"])):
                for member in _NOT_CPU_OR_MEMORY:
                    each.pop(member, None)
        return {"node": node, "pods": pods}

    def _volume(self, counters: metrics.Counters) -> dict[str, Any]:
        volume: dict[str, Any] = {"time": self._now, "name": counters.volume}
        volume.update(_fields_from_counters(_VOLUME_FIELDS, counters.values))
        if counters.claim:
            volume["pvcRef"] = {
                "name": counters.claim,
                "namespace": self._pods[counters.uid].metadata.namespace,
            }
        return volume

    def _containers(self, uid: str) -> list[dict[str, Any]]:
        return [{"name": name, **self._blocks(values)} for name, values in self._values[uid].items() if name]

    def _total_blocks(self, uid: str) -> dict[str, Any]:
        """Returns the summary's blocks for a pod as a whole, or for the node if `uid` is ""."""
        totals = self._values[uid][""]
        result = self._blocks(totals)
        if uid and "processes" in totals:
            result["process_stats"] = {"process_count": totals["processes"]}
        if self._volumes[uid]:
            result["volume"] = list(map(self._volume, self._volumes[uid]))
        interfaces = [
            {"name": name, **_fields_from_counters(_INTERFACE_FIELDS, values)}
            for name, values in self._interfaces[uid].items()
        ]
        if interfaces:
            default_interface = next((each for each in interfaces if each["name"] == "eth0"), {"name": ""})
            result["network"] = {"time": self._now, **default_interface, "interfaces": interfaces}
        return result

    def _blocks(self, values: Values) -> dict[str, Any]:
        """Returns the summary's blocks for which at least one counter is present."""
        if "cpu_millis" in values:
            values = {**values, "cpu_nanocores": values["cpu_millis"] * 1_000_000}
        result: dict[str, Any] = {}
        if "started_ns" in values:
            result["startTime"] = format_seconds(values["started_ns"] // NS_PER_SECOND)
        for name, fields in _BLOCKS.items():
            if picked := _fields_from_counters(fields, values):
                result[name] = {"time": self._now, **picked}
        for resource in ("cpu", "memory", "io"):
            if pressure := _pressure(values, resource):
                result.setdefault(resource, {"time": self._now})["psi"] = pressure
        for name, fields in _DISK_BLOCKS.items():
            if picked := _fields_from_counters(fields, values):
                result[name] = {
                    "time": self._now,
                    **_fields_from_counters(_NODE_DISK_FIELDS, self._values[""][""]),
                    **picked,
                }
        return result


def _pressure(values: Values, resource: str) -> dict[str, dict[str, float]]:
    """Returns a resource's pressure stall information: the total in microseconds, and averages in percent."""
    result: dict[str, dict[str, float]] = {}
    for scope in ("some", "full"):
        prefix = f"psi_{resource}_{scope}"
        if f"{prefix}_ns" in values:
            averages = {
                name: values.get(f"{prefix}_{name}", 0) / 100 for name in ("avg10", "avg60", "avg300")
            }
            result[scope] = {"total": values[f"{prefix}_ns"] // 1000, **averages}
    return result


def _images(pod: core.Pod) -> dict[str, str]:
    status = pod.status
    statuses = (*status.containerStatuses, *status.initContainerStatuses, *status.ephemeralContainerStatuses)
    return {each.name: each.image for each in statuses}


def _fields_from_counters(fields: Mapping[str, str], values: Values) -> dict[str, int]:
    return {field: values[key] for field, key in fields.items() if key in values}


def _add_samples(
    page: Metrics,
    prefix: str,
    series: Mapping[str, tuple[str, str]],
    values: Values,
    labels: Mapping[str, str],
) -> None:
    """Adds a sample for each counter of `series` that is in `values`. Nanoseconds become seconds."""
    for key, (name, help_) in series.items():
        if key in values:
            # Despite its name, cAdvisor's `fs_inodes_total` is a gauge.
            kind: Kind = "counter" if name.endswith("_total") and key != "fs_inodes" else "gauge"
            value = values[key] / NS_PER_SECOND if key.endswith("_ns") else values[key]
            page.add(kind, f"{prefix}_{name}", help_, Series(labels, value))
