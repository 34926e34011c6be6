"""Measures the resources that the masters and nodes of `./scripts/soak` use.

The processes of a node are its agent, its spawner and their helpers. Pods do not count, except Orchestra's own
proxy, whose memory is a separate resource.
"""

import contextlib
import json
import os
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from orchestra.store.replication.settings import MemberSettings
from scripts.soak_test.journal import command
from scripts.soak_test.machines import NODES, Machine

_MIB = 1 << 20
# The log reaches back to the older of two snapshots, and has a partly used file at each end.
_WAL_BYTES_MAX = 2 * (MemberSettings().snapshot_log_bytes + MemberSettings().segment_bytes)


class Resource(NamedTuple):
    """Something that is sampled and plotted."""

    title: str
    # How much its level may rise from each period to the next (see `levelling.py`). None: by any amount.
    tolerance: float | None
    # A value that no sample may exceed, or None.
    limit: float | None = None


RESOURCES = {
    "memory": Resource("Memory (anonymous, MiB)", 2),
    "helper-memory": Resource("Memory of short-lived helpers, such as the image puller (anonymous, MiB)", 2),
    "proxy-memory": Resource("Memory of HAProxy (anonymous, MiB)", 2),
    "open-files": Resource("Open files", 3),
    "threads": Resource("Threads", 0),
    "mounts": Resource("Mounts", 1),
    "control-groups": Resource("Control groups, in all hierarchies", 5),
    "network-devices": Resource("Network devices", 1),
    "nftables-rules": Resource("nftables rules, chains and sets", 3),
    "nftables-elements": Resource("Elements of nftables sets and maps", 3),
    "disk": Resource("Disk, without images, volumes and logs (MiB)", 2),
    "files": Resource("Files and folders, without the content of images and volumes", 1),
    # It grows until a snapshot, which may take longer than the run. Its files are then deleted.
    "write-ahead-log": Resource("Disk for the write-ahead log (MiB)", None, limit=_WAL_BYTES_MAX / _MIB),
    # A node remembers its last 256 deleted volumes (`known_volumes.py`), besides the few that exist.
    "volume-records": Resource("Saved PersistentVolume objects", None, limit=256 + 8),
    # Logs are rotated at sizes that most do not reach in two hours.
    "log-disk": Resource("Disk for containers' logs and the audit log (MiB)", None),
    "content-disk": Resource("Disk for images and volumes (MiB)", None),
    "cpu": Resource("CPU time since the last start (s)", None),
}
# The folders of a node's data directory whose content belongs to images and applications.
_CONTENT = re.compile(r"^/(images/(layers|records|flat)|volumes/[^/]+|pods/[^/]+/(volumes|root)/)")
_LOG = re.compile(r"\.log\b")


def sample(machine: Machine) -> dict[str, float]:
    """Returns a running machine's use of each resource that applies to it."""
    first = machine.pid()
    if first is None:
        raise ProcessLookupError(f"{machine.name} does not run")
    usage = _disk(machine.data_dir)
    processes = list(_family(first))
    daemons = [first]
    if machine.name in NODES:
        # The first two processes only simulate the machine.
        del processes[:2]
        daemons = _oldest_of_each_name(processes, ("orchestra", "orchestra-spawn"))
        usage["helper-memory"] = 0
        usage.update(_network(machine.name))
        usage["control-groups"] = sum(1 for top in machine.control_groups() for _ in os.walk(top))
    pod_groups = {group.name for group in machine.control_groups()}
    # The number of mounts in each mount namespace of the machine's processes.
    mounts: dict[str, int] = {}
    for pid in processes:
        folder = Path(f"/proc/{pid}")
        # A process may end at any time.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if not any(f"/{name}/" in (folder / "cgroup").read_text() for name in pod_groups):
                namespace = os.readlink(folder / "ns/mnt")
                mounts[namespace] = (folder / "mounts").read_text().count("\n")
                used = _process(folder)
                # Helpers come and go, and would hide a slow leak of the agent or the spawner.
                if machine.name in NODES and pid not in daemons:
                    used["helper-memory"] = used.pop("memory")
                usage.update(used)
            elif (folder / "comm").read_text() == "haproxy\n":
                usage["proxy-memory"] += _process(folder)["memory"]
    usage["mounts"] = sum(mounts.values())
    return {name: round(value, 2) for name, value in usage.items()}


def _family(pid: int) -> Iterator[int]:
    """Yields a process and then its descendants."""
    children: dict[int, list[int]] = {}
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            children.setdefault(int(_stat(Path("/proc", name))[1]), []).append(int(name))
    waiting = [pid]
    while waiting:
        member = waiting.pop()
        yield member
        waiting += children.get(member, [])


def _oldest_of_each_name(processes: list[int], names: tuple[str, ...]) -> list[int]:
    """Finds processes by name. The spawner's spare processes are younger, and have the same name as it has."""
    found: dict[str, list[tuple[int, int]]] = {}
    for pid in processes:
        folder = Path(f"/proc/{pid}")
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            start_ticks = int(_stat(folder)[19])
            found.setdefault((folder / "comm").read_text().strip(), []).append((start_ticks, pid))
    return [min(found[name])[1] for name in names if name in found]


def _stat(folder: Path) -> list[str]:
    """Returns the fields of /proc/PID/stat after the program's name."""
    return (folder / "stat").read_text().rpartition(")")[2].split()


def _process(folder: Path) -> dict[str, float]:
    sizes = re.findall(r"^(?:RssAnon|VmSwap):\s+(\d+)", (folder / "status").read_text(), re.MULTILINE)
    user_ticks, system_ticks = _stat(folder)[11:13]
    return {
        "memory": sum(map(int, sizes)) / 1024,
        "open-files": len(os.listdir(folder / "fd")),
        "threads": len(os.listdir(folder / "task")),
        "cpu": (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK"),
    }


def _network(node: str) -> dict[str, float]:
    inside = ("nsenter", f"--net=/run/netns/{node}")
    ruleset = json.loads(command(*inside, "nft", "--json", "list", "ruleset"))["nftables"]
    return {
        "nftables-rules": len(ruleset),
        "nftables-elements": sum(len(body.get("elem", ())) for each in ruleset for body in each.values()),
        "network-devices": len(command(*inside, "ip", "-oneline", "link").splitlines()),
    }


def _disk(data_dir: Path) -> Counter[str]:
    usage = Counter[str]()
    # A node's /var/lib, /var/log and /tmp are in the second folder.
    for top in (str(data_dir), f"{data_dir}-disk"):
        for parent, folders, files in os.walk(top):
            is_content = _CONTENT.search(parent.removeprefix(top))
            for name in (*folders, *files):
                with contextlib.suppress(FileNotFoundError):
                    size = os.lstat(f"{parent}/{name}").st_blocks * 512 / _MIB
                    if is_content:
                        usage["content-disk"] += size
                    elif name.endswith(".volume"):
                        usage["volume-records"] += 1
                    elif name.endswith(".wal"):
                        usage["write-ahead-log"] += size
                    else:
                        usage["log-disk" if _LOG.search(name) else "disk"] += size
                        usage["files"] += 1
    return usage
