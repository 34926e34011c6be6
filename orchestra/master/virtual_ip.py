"""Assigns the address of `--virtual-ip` to one ready master, so that a kubeconfig survives a master's loss.

The masters that have the flag elect a holder through the store. The winner writes its name to a key, and
attaches the key to a lease (etcd's kind, not a Kubernetes Lease), so that the store deletes the key when the
lease expires. The holder need not be the leader, so a new leader does not move the address.

No two machines have the address at once. Linux removes an address whose lifetime (`valid_lft` in `ip addr`)
has ended, and after each renewal of the lease the holder sets a lifetime that ends before the lease can
expire. So a killed, frozen or isolated master has lost the address by the time that another is elected.
Until a master has seen any master win, it probes the network for the address before it tries to take it.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, NamedTuple

from orchestra.aio.rpc.native.server import Http2Server
from orchestra.aio.waiting import first_of
from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.log import get_logger
from orchestra.base.system.process_sockets import duplicate, socket_address_of, tcp_connections
from orchestra.linux.machine_address import LocalVirtualIp
from orchestra.linux.rtnetlink import Link
from orchestra.master.parts import MasterParts
from orchestra.master.settings import MasterSettings, host_of, is_wildcard
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.mvcc.errors import Compacted, LeaseNotFound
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
# If no renewal succeeds, the holder releases the address this long before its lifetime ends. It needs the
# address to close its clients' connections.
_RELEASE_SECONDS: Final = 0.2
# The timeout for revoking the lease.
_REVOKE_SECONDS: Final = 1.0
# The ARP or NDP announcement of the address may be lost. So each of the first renewals sends an announcement,
# and after them every twentieth does.
_FIRST_ANNOUNCEMENTS: Final = 6
_RENEWALS_PER_ANNOUNCEMENT: Final = 20
# Lets a socket bind an address that the machine does not have yet. Source: ip(7).
_IP_FREEBIND: Final = 15
_NO_LINK: Final = "it is in none of this machine's Ethernet networks: give --virtual-ip an address of one"


class _Ownership(NamedTuple):
    """The state of a master that has won the election for an address."""

    # The network interface that gets the address.
    link: Link
    lease: int
    # When the lease was requested, on the event loop's clock. It lasts at least LEASE_SECONDS from then.
    granted_at: float
    # The revision in which the key was written.
    revision: int


class VirtualIp:
    """Takes part in the election for one address, and holds the address while this master is the winner.

    `candidate` is the value that this master writes to the key. It is the same after a restart, so that the
    master recognizes its own key. `problem` returns why this master is not ready to serve, or "" if it is
    ready.
    """

    def __init__(
        self, address: LocalVirtualIp, store: Store, candidate: str, problem: Callable[[], str]
    ) -> None:
        self._address = address
        self._store = store
        self._key = KEY_PREFIX + str(address.ip).encode()
        self._candidate = candidate.encode()
        self._problem = problem
        # Whether this process has seen any master, including itself, win the election.
        self._has_seen_holder = False
        # The last reason that was logged for why this master cannot hold the address.
        self._logged_reason = ""

    async def run(self) -> None:
        """Holds the address whenever it is elected, until it is cancelled. Raises: OSError."""
        while True:
            try:
                if ownership := await self._campaign():
                    await self._hold(ownership)
            except (StoreUnavailable, Compacted, LeaseNotFound) as error:
                log.debug("cannot take part in the election now", why=error)
            await asyncio.sleep(_RETRY_SECONDS)

    async def _campaign(self) -> _Ownership | None:
        """Waits until no other master holds the address, and tries once to become its holder."""
        last_read = await self._until_vacant()
        link = await self._usable_link()
        if link is None or self._problem():
            return None
        granted_at = asyncio.get_running_loop().time()
        lease = await self._store.lease_grant(LEASE_SECONDS)
        mod_revision = last_read.kvs[0].mod_revision if last_read.kvs else 0
        unchanged = Compare(self._key, CompareTarget.MOD, CompareResult.EQUAL, mod_revision)
        # If another master wins, this lease has no key attached, and expires by itself.
        result = await self._store.txn(Txn([unchanged], [Put(self._key, self._candidate, lease)]))
        self._has_seen_holder = True
        return _Ownership(link, lease, granted_at, result.revision) if result.succeeded else None

    async def _until_vacant(self) -> RangeResult:
        """Waits until the key is absent or names this master, and returns the last read of the key."""
        while True:
            found = await self._store.range(Range(self._key))
            if not found.kvs or found.kvs[0].value == self._candidate:
                return found
            self._has_seen_holder = True
            # If this master could not take over, log that now, and not only when the holder has failed.
            self._log_unusable("" if self._address.find_link() else _NO_LINK)
            await self._until_key_changes(found.revision)

    async def _usable_link(self) -> Link | None:
        """Returns the interface for the address. Otherwise it logs why not, pauses, and returns None."""
        link = self._address.find_link()
        reason = "" if link else _NO_LINK
        # Ask by ARP or NDP whether another machine has the address. Skip that once a holder has been seen: a
        # probe would delay a failover, and a switch that caches ARP might answer for the failed holder.
        if link and not self._has_seen_holder:
            owner = await self._address.find_other_owner(link)
            if owner:
                if (await self._store.range(Range(self._key))).kvs:
                    return None  # Another master has been elected during the probe.
                reason = f"another machine ({owner}) has it: give --virtual-ip an unused address"
        self._log_unusable(reason)
        if reason:
            await asyncio.sleep(_RECHECK_SECONDS)
            return None
        return link

    def _log_unusable(self, reason: str) -> None:
        """Logs why this master cannot hold the address, unless that is "" or has just been logged."""
        if reason and reason != self._logged_reason:
            log.error(f"this master cannot hold the virtual IP {self._address.ip}, because {reason}")
        self._logged_reason = reason

    async def _until_key_changes(self, revision: int) -> None:
        with self._store.watch(self._key, start_revision=revision + 1) as watch:
            async for batch in watch:
                if batch.events:
                    return

    async def _hold(self, ownership: _Ownership) -> None:
        """Holds the address until the lease or the key is lost, and then releases it for another master."""
        log.info("taking the virtual IP", address=self._address.ip, interface=ownership.link.name)
        try:
            await first_of(self._keep_assigned(ownership), self._until_key_changes(ownership.revision))
        finally:
            log.info("giving up the virtual IP", address=self._address.ip)
            try:
                await asyncio.to_thread(_close_connections, self._address.ip)
            finally:
                self._address.remove()
            # Revoking the lease lets another master take over, so it must follow the removal of the address.
            # If the store is unavailable, the lease expires instead.
            with contextlib.suppress(StoreUnavailable, LeaseNotFound, TimeoutError):
                async with asyncio.timeout(_REVOKE_SECONDS):
                    await self._store.lease_revoke(ownership.lease)

    async def _keep_assigned(self, ownership: _Ownership) -> None:
        """Keeps renewing the lease and then the address's lifetime. Returns when a renewal is too late."""
        now = asyncio.get_running_loop().time
        renewed_at = ownership.granted_at
        renewals = 0
        while True:
            lifetime = int(renewed_at + LEASE_SECONDS - _KERNEL_DELAY_SECONDS - now())
            if lifetime < 1:
                return
            self._address.assign(ownership.link, lifetime)
            if renewals < _FIRST_ANNOUNCEMENTS or renewals % _RENEWALS_PER_ANNOUNCEMENT == 0:
                self._address.announce(ownership.link)
            try:
                async with asyncio.timeout(lifetime - _RELEASE_SECONDS):
                    await asyncio.sleep(_RENEWAL_SECONDS)
                    renewed_at = await self._renew(ownership.lease)
            except TimeoutError:
                return
            renewals += 1

    async def _renew(self, lease: int) -> float:
        """Renews the lease as soon as this master is ready, and returns the time of the request.

        Raises: LeaseNotFound.
        """
        while True:
            requested_at = asyncio.get_running_loop().time()
            if not self._problem():
                with contextlib.suppress(StoreUnavailable):
                    await self._store.lease_keep_alive(lease)
                    return requested_at
            await asyncio.sleep(_RETRY_SECONDS)


def _close_connections(ip: IPv4Address | IPv6Address) -> None:
    """Shuts down the connections to an address. After it has moved, clients' watches would hang silently."""
    # `tcp_connections` lists only this process's sockets.
    for connection in tcp_connections():
        local_address = connection.own
        if local_address.ip == ip:
            # An OSError means that the connection has ended by itself.
            with contextlib.suppress(OSError), duplicate(connection.descriptor) as connected:
                # The descriptor's number may have been reused for another socket since it was listed.
                if socket_address_of(connected.getsockname()).ip == ip:
                    connected.shutdown(socket.SHUT_RDWR)


def prepare_machine(settings: MasterSettings) -> None:
    """Checks the virtual IPs at startup, and removes any that a killed master has left on this machine.

    Raises: OrchestraError if the process lacks CAP_NET_ADMIN or CAP_NET_RAW, or if a virtual IP is one of the
    machine's ordinary addresses or a broadcast address.
    """
    for text in settings.virtual_ips:
        LocalVirtualIp(ip_address(text)).prepare()


async def listen_on_virtual_ips(parts: MasterParts) -> dict[str, VirtualIp]:
    """Makes the API listen on the virtual IPs, and returns an election for each. Raises: OrchestraError."""
    settings = parts.live.value
    backend = parts.backend
    candidate = f"{settings.name} {settings.api_address(parts.port)}"
    elections = {}
    for text in settings.virtual_ips:
        if text in (host_of(each).strip("[]") for each in backend.addresses()):
            raise OrchestraError(f"--virtual-ip: {text} is the address of a master: choose an unused one")
        if not is_wildcard(settings.listen):
            await _listen(parts, text)
        address = LocalVirtualIp(ip_address(text))
        elections[text] = VirtualIp(address, backend.store, candidate, lambda: backend.contact.problem)
    return elections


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
