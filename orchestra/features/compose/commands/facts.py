"""Reads from the cluster what the conversion of a Compose project needs to know."""

import asyncio
import secrets
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from orchestra.base.errors import Forbidden, NotFound
from orchestra.base.system.portability import IS_LINUX
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.conversion.target import KINDS_IN_NAMESPACE, KINDS_OUTSIDE_NAMESPACE, Target
from orchestra.features.compose.disk_files import DiskFiles
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind, ObjectT
from orchestra.objects.network import ranges
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.objects.pods.start_order import NAMESPACE_LABEL
from orchestra.pb import core, storage

if TYPE_CHECKING:
    from orchestra.client import Client


class Machine(NamedTuple):
    """What identifies the machine on which this command runs."""

    boot_id: str
    machine_id: str
    host_name: str


async def read_target(deployed: DeployedProject) -> Target:
    """Returns all facts except those about images. Raises: ApiError."""
    nodes, default_range, existing = await asyncio.gather(
        _list_if_allowed(deployed.client, kinds.NODE),
        _get_if_allowed(deployed.client, kinds.SERVICE_CIDR, ranges.KUBERNETES),
        read_existing(deployed),
    )
    domain = default_range.metadata.annotations.get(ranges.DOMAIN, "") if default_range else ""
    return Target(
        keeps_files=True,
        namespace=deployed.namespace,
        nodes=nodes,
        local_nodes=find_local_nodes(nodes),
        existing=existing,
        files=DiskFiles(),
        host_name=socket.gethostname(),
        cluster_domain=domain or DEFAULT_DOMAIN,
        salt=secrets.token_hex(16),
    )


async def read_existing(deployed: DeployedProject) -> list[ApiObject]:
    """Returns the objects of `Target.existing`. A user need not have rights outside of the namespace."""
    client = deployed.client
    lists = await asyncio.gather(*(client.list(kind, deployed.namespace) for kind in KINDS_IN_NAMESPACE))
    found: list[ApiObject | None] = [obj for each in lists for obj in each]
    for kind in KINDS_OUTSIDE_NAMESPACE:
        found += await _list_if_allowed(client, kind, f"{NAMESPACE_LABEL}={deployed.namespace}")
    claims = [obj for obj in found if isinstance(obj, storage.PersistentVolumeClaim)]
    known = {obj.metadata.name for obj in found if isinstance(obj, storage.PersistentVolume)}
    missing = {claim.spec.volumeName for claim in claims} - known - {""}
    found += await asyncio.gather(
        *(_get_if_allowed(client, kinds.PERSISTENT_VOLUME, name) for name in sorted(missing))
    )
    try:
        found.append(await client.get(kinds.NAMESPACE, "", deployed.namespace))
    except NotFound:
        pass
    except Forbidden:
        # The user has just listed objects in it, with rights that only that namespace can have granted.
        namespace = core.Namespace()
        namespace.metadata.name = deployed.namespace
        found.append(namespace)
    return [obj for obj in found if obj is not None]


async def _list_if_allowed(client: "Client", kind: Kind[ObjectT], labels: str = "") -> list[ObjectT]:
    try:
        return (await client.list(kind, labels=labels)).items
    except Forbidden:
        return []


async def _get_if_allowed(client: "Client", kind: Kind[ObjectT], name: str) -> ObjectT | None:
    try:
        return await client.get(kind, "", name)
    except (Forbidden, NotFound):
        return None


def find_local_nodes(nodes: Sequence[core.Node]) -> list[str]:
    """Returns the names of the nodes that run on this machine, and so can mount the project's files."""
    if not IS_LINUX:
        return []
    machine = Machine(
        _read_text("/proc/sys/kernel/random/boot_id"),
        _read_text("/etc/machine-id") or _read_text("/var/lib/dbus/machine-id"),
        socket.gethostname(),
    )
    return [node.metadata.name for node in nodes if is_on_machine(node, machine)]


def is_on_machine(node: core.Node, machine: Machine) -> bool:
    """Whether a node's agent runs on this machine.

    No single fact suffices. A clone of an SD card has the same machine ID and host name, but another boot ID.
    A container has the boot ID of its host, but its own files, host name and addresses.
    """
    info = node.status.nodeInfo
    if not machine.boot_id or (info.bootID, info.machineID) != (machine.boot_id, machine.machine_id):
        return False
    if node.metadata.name in (machine.host_name.lower(), machine.host_name.lower().partition(".")[0]):
        return True
    return any(_is_own_address(each.address) for each in node.status.addresses if each.type == "InternalIP")


def _is_own_address(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def _read_text(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""
