"""Resolves the DNS names among the members' endpoints, such as a home router's dynamic DNS name.

It asks the machine's resolver, because the masters and the cluster's DNS may be behind the very endpoint. A
name is looked up only while the tunnel to its member is not up: a working tunnel follows its peer by itself.
The last good addresses are saved, so that they outlast both a failure of DNS and a restart of the agent.
"""

import asyncio
import json
import math
import socket
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from ipaddress import IPv4Network, ip_address
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread, in_thread
from orchestra.base.addresses import host_port
from orchestra.base.log import get_logger
from orchestra.linux.ip import Ip
from orchestra.objects.network.sites import MESH_PORT, is_dns_name, is_private
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh import files
from orchestra_agent.features.mesh.members import Peer

log = get_logger("agent.mesh")

_FILE: Final = "endpoint-names"
# The pause between two lookups of one name.
_PAUSE_SECONDS: Final = 5.0
# The most lookups at a time. Each has a thread, which cannot be cancelled, until the resolver gives up.
_LOOKUPS_MAX: Final = 8
# The most addresses of a name in each IP family. Trying one takes several seconds.
_ADDRESSES_MAX: Final = 2


def _name_in(endpoint: str) -> str:
    """Returns the DNS name in NAME:PORT, or "" for any other endpoint."""
    host, _, port = endpoint.rpartition(":")
    return host if is_dns_name(host) and port.isdecimal() else ""


def _name_of(member: pb.Member) -> str:
    return next(filter(None, map(_name_in, member.endpoints)), "")


def best_addresses(found: Iterable[Ip], before: Sequence[Ip]) -> list[Ip]:
    """Returns the addresses to try after a lookup, the most promising first.

    A resolver that blocks a name answers with 0.0.0.0. One with split DNS answers with a private address,
    which is tried last, and does not displace the public ones.
    """
    usable = {
        ip for ip in found if not (ip.is_unspecified or ip.is_loopback or ip.is_link_local or ip.is_multicast)
    }
    if not usable:
        return list(before)
    if all(map(is_private, usable)):
        usable.update(ip for ip in before if not is_private(ip))
    # A router forwards ports only in IPv4. The order is stable, although resolvers rotate their answers.
    ordered = sorted(usable, key=lambda ip: (is_private(ip), ip.version, ip.packed))
    counts = Counter[int]()
    best = []
    for ip in ordered:
        counts[ip.version] += 1
        if counts[ip.version] <= _ADDRESSES_MAX:
            best.append(ip)
    return best


def with_addresses(mesh: pb.Mesh, addresses: dict[str, list[Ip]]) -> pb.Mesh:
    """Returns the mesh with the known addresses of each name inserted before that name's endpoint."""
    resolved = pb.Mesh()
    resolved.CopyFrom(mesh)
    for member in resolved.members:
        first = []
        last = []
        for endpoint in member.endpoints:
            for ip in addresses.get(_name_in(endpoint), ()):
                port = int(endpoint.rpartition(":")[2])
                if not is_private(ip):
                    first.append(host_port(str(ip), port))
                elif ip not in IPv4Network(mesh.cidr):
                    # The forwarded port is the router's, and not the machine's.
                    last.append(host_port(str(ip), MESH_PORT if str(ip) == member.local_address else port))
        member.endpoints[:] = [*first, *member.endpoints, *last]
    return resolved


def _resolve(name: str) -> list[Ip]:
    """Returns the addresses of a name to which this machine has a route. Blocks. Raises: OSError."""
    found = []
    unroutable = []
    for family, kind, _, _, address in socket.getaddrinfo(name.encode(), MESH_PORT, type=socket.SOCK_DGRAM):
        try:
            # Connecting a datagram socket sends nothing.
            with socket.socket(family, kind) as probe:
                probe.connect(address)
        except OSError:
            unroutable.append(str(address[0]))
        else:
            found.append(ip_address(address[0]))
    if not found:
        raise OSError(f"this machine has no route to {', '.join(unroutable[:_ADDRESSES_MAX])}")
    return found


class EndpointNames:
    """The addresses of the names. `on_change` is called when `resolved` would give another result."""

    def __init__(self, data_dir: Path, on_change: Callable[[], None]) -> None:
        self._data_dir = data_dir
        self._on_change = on_change
        # The name of each member that has one.
        self._names: dict[str, str] = {}
        # By name: its last good addresses, and why its last lookup has failed.
        self._addresses: dict[str, list[Ip]] = {}
        self._errors: dict[str, str] = {}
        # By name: when it may be looked up again, by the event loop's clock. Infinity while it is queued.
        self._due_at: dict[str, float] = {}
        self._queue: asyncio.Queue[str] = asyncio.Queue()
        self._is_loaded = False
        self._saving = asyncio.Lock()

    async def resolved(self, mesh: pb.Mesh) -> pb.Mesh:
        """Returns the mesh with the addresses that are known now. It does not wait for DNS."""
        self._names = {member.name: name for member in mesh.members if (name := _name_of(member))}
        if not self._names:
            return mesh
        if not self._is_loaded:
            self._addresses = await in_thread(self._load)
            self._is_loaded = True
        names = set(self._names.values())
        self._addresses = {name: each for name, each in self._addresses.items() if name in names}
        self._errors = {name: each for name, each in self._errors.items() if name in names}
        self._due_at = {name: at for name, at in self._due_at.items() if name in names or at == math.inf}
        return with_addresses(mesh, self._addresses)

    def look_up(self, peers: Iterable[Peer]) -> None:
        """Has `run` look up the names of these peers, unless it has just done so."""
        if not self._names:
            return
        now = asyncio.get_running_loop().time()
        for peer in peers:
            name = self._names.get(peer.name)
            if name and not peer.is_same_site and self._due_at.get(name, now) <= now:
                self._due_at[name] = math.inf
                self._queue.put_nowait(name)

    def explain(self, paths: Iterable[pb.Path]) -> None:
        """Says in each broken path to a member with a name what DNS has answered."""
        for path in paths:
            name = self._names.get(path.member, "")
            if not path.problem:
                continue
            if name in self._errors:
                path.problem = f"cannot resolve {name}, the address of {path.member}: {self._errors[name]}"
            elif name in self._addresses:
                addresses = " or ".join(map(str, self._addresses[name]))
                path.problem = (
                    f"{path.member} does not answer at {name} ({addresses}): if it runs, check that this is "
                    "the present address of its router, and that the router forwards the port"
                )

    async def run(self) -> None:
        """Does the lookups, until it is cancelled."""
        slots = asyncio.Semaphore(_LOOKUPS_MAX)
        async with asyncio.TaskGroup() as tasks:
            while True:
                await slots.acquire()
                name = await self._queue.get()
                tasks.create_task(self._update(name)).add_done_callback(lambda _: slots.release())

    async def _update(self, name: str) -> None:
        try:
            found = await in_daemon_thread(partial(_resolve, name))
        except OSError as error:
            if name not in self._errors:
                log.warning("cannot resolve a member's public address", name=name, why=error)
            self._errors[name] = error.strerror or str(error)
            return
        finally:
            self._due_at[name] = asyncio.get_running_loop().time() + _PAUSE_SECONDS
        if best_addresses(found, before=()):
            self._errors.pop(name, None)
        else:
            self._errors[name] = f"the resolver answers with {found[0]}"
        before = self._addresses.get(name, [])
        addresses = best_addresses(found, before)
        if addresses != before:
            log.info("resolved a member's public address", name=name, addresses=",".join(map(str, addresses)))
            self._addresses[name] = addresses
            self._on_change()
            await self._save()

    def _load(self) -> dict[str, list[Ip]]:
        path = self._data_dir / files.FOLDER / _FILE
        try:
            saved = json.loads(path.read_bytes())
            return {name: [ip_address(each) for each in texts] for name, texts in dict(saved).items()}
        except FileNotFoundError:
            return {}
        except (OSError, ValueError, TypeError) as error:
            log.warning("ignoring the saved addresses of the members' names", path=path, why=error)
            return {}

    async def _save(self) -> None:
        async with self._saving:
            text = json.dumps({name: list(map(str, each)) for name, each in self._addresses.items()})
            try:
                await in_thread(files.write, self._data_dir, _FILE, text.encode())
            except OSError as error:
                log.warning("cannot save the addresses of the members' names", why=error)
