"""Reads facts about the machine from /proc and /sys, and builds the parts of the Node object from them.

These are the capacity, labels, addresses, some conditions, nodeInfo, and the current resource usage. An
`isolation` parameter is the container runtime's mode. It is `NAMESPACES` if containers get their own Linux
namespaces. Otherwise they run as ordinary processes.
"""

import os
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import orchestra
from orchestra.base.errors import OrchestraError
from orchestra.base.versions import REPORTED_VERSION
from orchestra.images.oci.labels import VARIANT
from orchestra.objects.network.sites import is_dns_name
from orchestra.objects.pods.isolation import (
    IDS_LABEL,
    NAMESPACES,
    NAMESPACES_DENIED,
    PODS_ISOLATED,
    RUNTIME_LABEL,
    USER_LABEL,
)
from orchestra.objects.pods.resources import amount_of
from orchestra.objects.quantity import parse_quantity, quantity_of_bytes
from orchestra.objects.times import time_from_ns
from orchestra.pb import core, meta
from orchestra_agent.node import user_ids
from orchestra_agent.node.disk_health.detectors import SlowDiskDetector
from orchestra_agent.node.disk_health.readings import device_name, read_counters
from orchestra_agent.node.program_platform import own_platform, own_target
from orchestra_agent.runtime.spawner.control_groups import huge_pages

_PODS_DEFAULT = 110
_LABEL_MAX = 63


def _read(path: str, default: str = "") -> str:
    try:
        return Path(path).read_text(errors="replace").strip().strip("\0")
    except OSError:
        return default


def model() -> str:
    """Returns the hardware model from the device tree, such as `Raspberry Pi 4 Model B Rev 1.4`, or ""."""
    return _read("/proc/device-tree/model") or _read("/sys/firmware/devicetree/base/model")


def label_value(text: str) -> str:
    """Converts text into a valid label value."""
    cleaned = "".join(c if c.isascii() and (c.isalnum() or c in "-_.") else "-" for c in text)
    return cleaned[:_LABEL_MAX].strip("-_.")


def memory_bytes() -> int:
    """Returns the machine's total memory. In an LXC container, sysconf(3) would return the host's."""
    return total_and_available_memory()[0]


def cpu_count() -> int:
    """Returns the number of processors that this agent may use."""
    return len(os.sched_getaffinity(0))


def capacity(overrides: Mapping[str, str], data_dir: Path) -> dict[str, str]:
    """The node's capacity, as quantities. `overrides` are the amounts that the agent's settings give."""
    disk = os.statvfs(data_dir)
    found = {
        "cpu": str(cpu_count()),
        "memory": str(quantity_of_bytes(memory_bytes() // 1024 * 1024)),
        "ephemeral-storage": str(quantity_of_bytes(disk.f_blocks * disk.f_frsize // 1024 * 1024)),
        "pods": str(_PODS_DEFAULT),
    }
    for page_bytes, total in huge_pages.pools().items():
        found[f"hugepages-{quantity_of_bytes(page_bytes)}"] = str(quantity_of_bytes(total))
    return {**found, **overrides}


def allocatable(capacity: Mapping[str, str], reserved: Mapping[str, str]) -> dict[str, str]:
    """Returns the capacity minus the reserved amounts. Raises: OrchestraError if too much is reserved."""
    found = dict(capacity)
    for name, text in reserved.items():
        left = parse_quantity(capacity.get(name, "0")) - parse_quantity(text)
        if left.nanos < 0:
            raise OrchestraError(
                f"--reserved {name}={text} is more than the node has: {capacity.get(name, 'none')}"
            )
        found[name] = str(left)
    # The pools of huge pages are part of the machine's memory, but ordinary allocations cannot use them.
    in_pools = sum(amount_of(name, text) for name, text in capacity.items() if name.startswith("hugepages-"))
    if in_pools:
        found["memory"] = str(quantity_of_bytes(max(0, amount_of("memory", found["memory"]) - in_pools)))
    return found


def quantities(amounts: Mapping[str, str]) -> dict[str, meta.Quantity]:
    return {name: meta.Quantity(string=text) for name, text in amounts.items()}


def labels(name: str, isolation: str, cgroup_version: int, user_labels: Mapping[str, str]) -> dict[str, str]:
    """Returns the node's labels. `cgroup_version` is 0 without cgroups. `user_labels` override the others."""
    build_target = own_target()
    found = {
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": build_target.platform.architecture,
        # `orchestra push` reads these labels, so that an image's Python packages work on this node.
        **build_target.to_labels(),
        RUNTIME_LABEL: isolation,
        "orchestra.dev/cgroups": f"v{cgroup_version}" if cgroup_version else "none",
    }
    if build_target.platform.variant:
        # The label for the version of 32-bit Arm, such as v7.
        found[VARIANT] = build_target.platform.variant
    # A rootless agent labels its node with the uid of the user who started it.
    if user := user_ids.host_uid():
        found[USER_LABEL] = str(user)
    # Containers can run only as the uids that a rootless agent's user namespace maps.
    if user_ids.agent_namespace.count:
        found[IDS_LABEL] = str(user_ids.agent_namespace.count)
    if board := label_value(model()):
        found["orchestra.dev/model"] = board
    return {**found, **user_labels}


def isolation_condition(isolation: str, now_ns: int, denial: str = "") -> core.NodeCondition:
    """Returns the Node condition PodsIsolated. `denial` says why the machine denies namespaces, if so."""
    if isolation == NAMESPACES:
        reason = "NamespacesInUse"
        message = "containers have namespaces"
    else:
        reason = NAMESPACES_DENIED if denial else "NoNamespaces"
        message = denial or "containers are process groups: the agent runs with --runtime=host"
    now = time_from_ns(now_ns)
    return core.NodeCondition(
        type=PODS_ISOLATED,
        status="True" if isolation == NAMESPACES else "False",
        reason=reason,
        message=message,
        lastHeartbeatTime=now,
        lastTransitionTime=now,
    )


def addresses(
    name: str, address: str, external: Iterable[str] = (), second: str = ""
) -> list[core.NodeAddress]:
    """Returns the Node's status.addresses.

    `external` has IP addresses and DNS names, and `second` is an InternalIP of the other IP family, or "".
    """
    return [
        *(
            core.NodeAddress(type="InternalIP", address=each)
            for each in dict.fromkeys((address, second))
            if each
        ),
        *(
            core.NodeAddress(type="ExternalDNS" if is_dns_name(each) else "ExternalIP", address=each)
            for each in dict.fromkeys(external)
        ),
        core.NodeAddress(type="Hostname", address=name),
    ]


def network_condition(address: str, is_assigned: bool, now_ns: int) -> core.NodeCondition:
    """Returns the Node condition NetworkUnavailable. `is_assigned` is whether the machine has `address`.

    While no interface has that IP address, the agent does not start pods that would listen on it: those that
    have no network namespace of their own, and that declare `ports`.
    """
    now = time_from_ns(now_ns)
    return core.NodeCondition(
        type="NetworkUnavailable",
        status="False" if is_assigned else "True",
        reason="AddressIsHere" if is_assigned else "AddressMissing",
        message=f"the machine has the address {address}"
        if is_assigned
        else f"the machine does not have the node's address {address}: pods that declare ports wait for it",
        lastHeartbeatTime=now,
        lastTransitionTime=now,
    )


def _os_image() -> str:
    for line in _read("/etc/os-release").splitlines():
        if line.startswith("PRETTY_NAME="):
            return line.partition("=")[2].strip().strip("\"'")
    return "Linux"


def system_info(isolation: str) -> core.NodeSystemInfo:
    """The Node object's nodeInfo."""
    board = model()
    image = _os_image()
    return core.NodeSystemInfo(
        machineID=_read("/etc/machine-id") or _read("/var/lib/dbus/machine-id"),
        systemUUID=_read("/sys/class/dmi/id/product_uuid") or _read("/proc/device-tree/serial-number"),
        bootID=_read("/proc/sys/kernel/random/boot_id"),
        kernelVersion=os.uname().release,
        osImage=f"{image} ({board})" if board else image,
        containerRuntimeVersion=f"orchestra-{isolation}://{orchestra.__version__}",
        # This has the versions of both Kubernetes and Orchestra, as in v1.37.2+orchestra.0.7.0.
        kubeletVersion=REPORTED_VERSION,
        operatingSystem="linux",
        # This is the platform of the installed system, which may be 32-bit on a 64-bit kernel.
        architecture=own_platform().architecture,
        # Only the first user namespace maps all ids.
        runningInUserNamespace=_read("/proc/self/uid_map").split() not in ([], ["0", "0", "4294967295"]),
        swap=swap_status(_read("/proc/meminfo")),
    )


def swap_status(meminfo: str) -> core.NodeSwapStatus | None:
    """The nodeInfo.swap for the text of /proc/meminfo; None for a machine without swap."""
    words = meminfo.partition("\nSwapTotal:")[2].split(None, 1)
    capacity = int(words[0]) * 1024 if words else 0
    return core.NodeSwapStatus(capacity=capacity) if capacity else None


@dataclass(frozen=True, slots=True)
class MachineUsage:
    """The machine's resource usage."""

    # In millicores.
    cpu_millis: int
    memory_bytes: int
    # These are of the disk with the agent's data directory.
    disk_free_bytes: int
    disk_used_bytes: int
    has_slow_disk: bool


def total_and_available_memory() -> tuple[int, int]:
    """Returns the machine's total and available memory, in bytes."""
    found = {}
    with open("/proc/meminfo") as lines:
        for line in lines:
            name, _, rest = line.partition(":")
            found[name] = int(rest.split()[0]) * 1024
            if name == "MemAvailable":
                break
    return found["MemTotal"], found["MemAvailable"]


def disk_free_bytes(folder: Path) -> int:
    """Returns the bytes that an unprivileged user can still write to a folder's disk."""
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize


class LoadMeter:
    """Reads the machine's resource usage. The CPU usage is the mean since the previous reading."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._busy, self._total = self._ticks()
        self._device = device_name(data_dir.stat().st_dev)
        self._slow_disk = SlowDiskDetector()

    @staticmethod
    def _ticks() -> tuple[int, int]:
        """Returns the busy and the total clock ticks of all processors since the boot."""
        fields = [int(word) for word in _read("/proc/stat").partition("\n")[0].split()[1:9]]
        if len(fields) < 5:
            return 0, 0
        # The fields `idle` and `iowait`.
        idle = fields[3] + fields[4]
        return sum(fields) - idle, sum(fields)

    def read(self) -> MachineUsage:
        """Returns the current usage. It makes only four small reads, so it may run in the event loop."""
        busy, total = self._ticks()
        share = (busy - self._busy) / (total - self._total) if total > self._total else 0.0
        self._busy = busy
        self._total = total
        total_memory, available_memory = total_and_available_memory()
        disk = os.statvfs(self._data_dir)
        return MachineUsage(
            cpu_millis=int(share * 1000 * (os.cpu_count() or 1)),
            memory_bytes=total_memory - available_memory,
            disk_free_bytes=disk.f_bavail * disk.f_frsize,
            disk_used_bytes=(disk.f_blocks - disk.f_bfree) * disk.f_frsize,
            has_slow_disk=self._slow_disk.update(read_counters(self._device), time.monotonic()),
        )


def base_environment() -> dict[str, str]:
    """Returns default environment variables for containers. Most, such as PATH, are copied from the agent."""
    names = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")
    found = {name: os.environ[name] for name in names if name in os.environ}
    found.setdefault("PATH", os.defpath)
    # Python buffers 8 KiB when it writes to a log file, which may hold output back for hours.
    found["PYTHONUNBUFFERED"] = "1"
    return found


def enforces_selinux() -> bool:
    enforce = Path("/sys/fs/selinux/enforce")
    return enforce.exists() and enforce.read_text().strip() == "1"
