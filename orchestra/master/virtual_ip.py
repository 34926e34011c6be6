"""Keeps the address of `--virtual-ip` on one ready master, so that a static kubeconfig survives any other.

The masters that have the flag elect a holder through the store: a key with a lease names it. Renewing a lease
writes nothing. The holder need not be the leader, so the address stays where it is when the leader changes.

No two machines have the address at once. After each renewal of the lease, the holder gives the address a
lifetime that ends before the lease can. So the kernel has removed it from a killed, frozen or isolated master
by the time that another one is elected. Before the first election, the masters check that no machine outside
the cluster has the address. `run.py` loads this module only for a master with the flag.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, NamedTuple

from orchestra.aio.rpc.http2.server import Http2Server
from orchestra.aio.waiting import first_of
from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.log import get_logger
from orchestra.base.system.process_sockets import duplicate, socket_address_of, tcp_connections
from orchestra.linux.machine_address import LocalVirtualIp
from orchestra.linux.rtnetlink import Link
from orchestra.master.parts import MasterParts
from orchestra.master.settings import MasterSettings, host_of, is_wildcard
from orchestra.store.kv.contract import Compacted, LeaseNotFound, Store, StoreUnavailable
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put, Range, RangeResult, Txn

log = get_logger("master.virtual-ip")

KEY_PREFIX: Final = b"/orchestra/virtual-ip/"
LEASE_SECONDS: Final = 5
_RENEWAL_SECONDS: Final = 0.5
_RETRY_SECONDS: Final = 0.2
# How often a master checks again whether an address that it cannot use has become usable.
_RECHECK_SECONDS: Final = 2.0
# The kernel removes an address up to this long after its lifetime has ended.
_KERNEL_DELAY_SECONDS: Final = 1.0
# The holder gives up this long before the lifetime ends, while it can still close its clients' connections.
_RELEASE_SECONDS: Final = 0.2
_REVOKE_SECONDS: Final = 1.0
# An announcement may be lost. So the first renewals each send one, and after them every twentieth.
_FIRST_ANNOUNCEMENTS: Final = 6
_RENEWALS_PER_ANNOUNCEMENT: Final = 20
# Lets a socket bind an address that the machine does not have yet. Source: ip(7).
_IP_FREEBIND: Final = 15
_NO_LINK: Final = "it is in none of this machine's Ethernet networks: give --virtual-ip an address of one"


class _Tenure(NamedTuple):
    """A won election."""

    link: Link
    lease: int
    # When the lease was requested, on the event loop's clock. It lasts at least LEASE_SECONDS from then.
    granted_at: float
    # The revision in which the key was written.
    revision: int


class VirtualIp:
    """One master's part in the election for one address.

    `candidate` identifies this master, also after a restart. `problem` says why it cannot serve, or "".
    """

    def __init__(
        self, address: LocalVirtualIp, store: Store, candidate: str, problem: Callable[[], str]
    ) -> None:
        self._address = address
        self._store = store
        self._key = KEY_PREFIX + str(address.ip).encode()
        self._candidate = candidate.encode()
        self._problem = problem
        # Whether a master of this cluster is known to have held the address.
        self._was_held = False
        self._reported = ""

    async def run(self) -> None:
        """Holds the address whenever it is elected, until it is cancelled. Raises: OSError."""
        while True:
            try:
                if tenure := await self._campaign():
                    await self._hold(tenure)
            except (StoreUnavailable, Compacted, LeaseNotFound) as error:
                log.debug("cannot take part in the election now", why=error)
            await asyncio.sleep(_RETRY_SECONDS)

    async def _campaign(self) -> _Tenure | None:
        """Waits until no other master holds the address, and tries once to become its holder."""
        found = await self._until_vacant()
        link = await self._usable_link()
        if link is None or self._problem():
            return None
        granted_at = asyncio.get_running_loop().time()
        lease = await self._store.lease_grant(LEASE_SECONDS)
        unchanged = Compare(
            self._key, CompareTarget.MOD, CompareResult.EQUAL, found.kvs[0].mod_revision if found.kvs else 0
        )
        # The loser's lease has no key, and expires by itself.
        result = await self._store.txn(Txn([unchanged], [Put(self._key, self._candidate, lease)]))
        self._was_held = True
        return _Tenure(link, lease, granted_at, result.revision) if result.succeeded else None

    async def _until_vacant(self) -> RangeResult:
        """Waits until the key is absent or this master's own, and returns what the store has."""
        while True:
            found = await self._store.range(Range(self._key))
            if not found.kvs or found.kvs[0].value == self._candidate:
                return found
            self._was_held = True
            # Say now, and not only when the holder has failed, that this master could not take over.
            self._report("" if self._address.find_link() else _NO_LINK)
            await self._until_key_changes(found.revision)

    async def _usable_link(self) -> Link | None:
        """Returns the interface for the address. Otherwise it logs why not, pauses, and returns None."""
        link = self._address.find_link()
        obstacle = "" if link else _NO_LINK
        # A failover does not probe: that takes time, and a switch may answer for the failed holder.
        if link and not self._was_held and (owner := await self._address.find_other_owner(link)):
            if (await self._store.range(Range(self._key))).kvs:
                return None  # Another master has been elected during the probe.
            obstacle = f"another machine ({owner}) has it: give --virtual-ip an unused address"
        self._report(obstacle)
        if obstacle:
            await asyncio.sleep(_RECHECK_SECONDS)
            return None
        return link

    def _report(self, obstacle: str) -> None:
        """Logs why this master cannot hold the address, unless that is "" or has just been logged."""
        if obstacle and obstacle != self._reported:
            log.error(f"this master cannot hold the virtual IP {self._address.ip}, because {obstacle}")
        self._reported = obstacle

    async def _until_key_changes(self, revision: int) -> None:
        with self._store.watch(self._key, start_revision=revision + 1) as watch:
            async for batch in watch:
                if batch.events:
                    return

    async def _hold(self, tenure: _Tenure) -> None:
        """Has the address until the lease cannot be renewed, and then hands it over."""
        log.info("taking the virtual IP", address=self._address.ip, interface=tenure.link.name)
        try:
            await first_of(self._keep_assigned(tenure), self._until_key_changes(tenure.revision))
        finally:
            log.info("giving up the virtual IP", address=self._address.ip)
            try:
                await asyncio.to_thread(_close_connections, self._address.ip)
            finally:
                self._address.remove()
            # Only now may another master take over. Without a majority, the lease expires instead.
            with contextlib.suppress(StoreUnavailable, LeaseNotFound, TimeoutError):
                async with asyncio.timeout(_REVOKE_SECONDS):
                    await self._store.lease_revoke(tenure.lease)

    async def _keep_assigned(self, tenure: _Tenure) -> None:
        """Renews the lease and then the address, over and over. Returns when a renewal comes too late."""
        now = asyncio.get_running_loop().time
        renewed_at = tenure.granted_at
        renewals = 0
        while True:
            lifetime = int(renewed_at + LEASE_SECONDS - _KERNEL_DELAY_SECONDS - now())
            if lifetime < 1:
                return
            self._address.assign(tenure.link, lifetime)
            if renewals < _FIRST_ANNOUNCEMENTS or renewals % _RENEWALS_PER_ANNOUNCEMENT == 0:
                self._address.announce(tenure.link)
            try:
                async with asyncio.timeout(lifetime - _RELEASE_SECONDS):
                    await asyncio.sleep(_RENEWAL_SECONDS)
                    renewed_at = await self._renew(tenure.lease)
            except TimeoutError:
                return
            renewals += 1

    async def _renew(self, lease: int) -> float:
        """Renews the lease as soon as this master is ready. Returns when it asked. Raises: LeaseNotFound."""
        while True:
            asked_at = asyncio.get_running_loop().time()
            if not self._problem():
                with contextlib.suppress(StoreUnavailable):
                    await self._store.lease_keep_alive(lease)
                    return asked_at
            await asyncio.sleep(_RETRY_SECONDS)


def _close_connections(ip: IPv4Address | IPv6Address) -> None:
    """Ends the connections to an address. Once it has moved, their watches would wait in silence."""
    for connection in tcp_connections():
        if connection.own.ip == ip:
            # An OSError means that the connection has ended by itself.
            with contextlib.suppress(OSError), duplicate(connection.descriptor) as connected:
                if socket_address_of(connected.getsockname()).ip == ip:
                    connected.shutdown(socket.SHUT_RDWR)


def prepare_machine(settings: MasterSettings) -> None:
    """Checks that this machine can have the addresses, before the store opens. Raises: OrchestraError."""
    for text in settings.virtual_ips:
        LocalVirtualIp(ip_address(text)).prepare()


async def start_virtual_ips(parts: MasterParts) -> None:
    """Lets the API server listen on the addresses too, and stands for election. Raises: OrchestraError."""
    settings = parts.live.value
    backend = parts.backend
    candidate = f"{settings.name} {settings.api_address(parts.port)}"
    for text in settings.virtual_ips:
        if text in (host_of(each).strip("[]") for each in backend.addresses()):
            raise OrchestraError(f"--virtual-ip: {text} is the address of a master: choose an unused one")
        if not is_wildcard(settings.listen):
            await _listen(parts, text)
        address = LocalVirtualIp(ip_address(text))
        election = VirtualIp(address, backend.store, candidate, lambda: backend.contact.problem)
        parts.supervisor.start(f"virtual-ip/{text}", election.run)


async def _listen(parts: MasterParts, host: str) -> None:
    engine = parts.server.rpc.engine
    if not isinstance(engine, Http2Server):
        raise UsageError("--virtual-ip with the engine grpcio needs --listen=0.0.0.0:PORT")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        listener.bind((host, parts.port))
    except OSError as error:
        listener.close()
        raise OrchestraError(f"cannot listen on {host_port(host, parts.port)}: {error.strerror}") from error
    await engine.listen_on(listener)
