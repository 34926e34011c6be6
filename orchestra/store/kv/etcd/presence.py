"""Tracks which masters are running, when they share an external etcd cluster.

Like kube-apiserver's master leases: each master keeps a key with an etcd lease, which expires when the master
dies. The key ends with the master's API address, and its value is the master's name.
"""

import asyncio
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.kv.etcd.election import RESIGN_SECONDS, TTL_SECONDS
from orchestra.store.mvcc.errors import CommandRefused, Compacted, LeaseNotFound
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import EventType, KeyValue, Put, Range, Txn
from orchestra.store.mvcc.store_format import STORE_FORMAT

log = get_logger("store.etcd.presence")

PREFIX: Final = b"/registry/masterleases/"
# A second key under the same lease and address has the newest format of the store that the master reads.
_FORMATS_PREFIX: Final = b"/orchestra/readable-formats/"


class MasterPresence:
    """Keeps this master's key alive, and reads the keys of all masters."""

    def __init__(self, store: Store, name: str = "") -> None:
        self._store = store
        self._name = name
        # The names of the running masters by their API addresses, while `follow` runs.
        self.masters: dict[str, str] = {}
        # By API address: the lease of the master that was last seen there. A restart changes it.
        self.leases: dict[str, int] = {}
        # The id of the etcd lease of this master's key, or 0 if a new lease is needed.
        self._lease = 0
        self._has_left = False

    async def keep(self, address: str) -> None:
        """Publishes this master's API address, and renews its lease until `leave` is called.

        The lease lasts TTL_SECONDS, like the one with which the masters elect a leader.
        """
        while not self._has_left:
            try:
                if self._lease:
                    await self._store.lease_keep_alive(self._lease)
                else:
                    lease = await self._store.lease_grant(TTL_SECONDS)
                    own = Put(PREFIX + address.encode(), self._name.encode(), lease)
                    readable = Put(_FORMATS_PREFIX + address.encode(), b"%d" % STORE_FORMAT, lease)
                    await self._store.txn(Txn(success=[own, readable]))
                    self._lease = lease
            except LeaseNotFound:
                self._lease = 0
            except StoreUnavailable as error:
                log.debug("cannot publish this master's address", why=error)
            await asyncio.sleep(TTL_SECONDS / 3)

    async def follow(self) -> None:
        """Keeps `masters` current until it is cancelled. While etcd is unavailable, the last list stays."""
        while True:
            try:
                revision = await self.load()
                with self._store.watch(PREFIX, prefix_end(PREFIX), start_revision=revision + 1) as watch:
                    async for batch in watch:
                        for event in batch.events:
                            self.masters.pop(_address(event.kv), None)
                            if event.type == EventType.PUT:
                                self._add(event.kv)
            except (Compacted, StoreUnavailable) as error:
                log.debug("cannot follow the other masters", why=error)
            await asyncio.sleep(TTL_SECONDS / 3)

    async def load(self) -> int:
        """Reads `masters` from etcd, and returns the revision of that read. Raises: StoreUnavailable."""
        result = await self._store.range(Range(PREFIX, prefix_end(PREFIX)))
        self.masters = {}
        for kv in result.kvs:
            self._add(kv)
        return result.revision

    def _add(self, kv: KeyValue) -> None:
        name = kv.value.decode(errors="replace")
        other_address = next((address for address, other in self.masters.items() if other == name), "")
        if name and other_address:
            log.warning(
                "two masters have the same name: give each a --name of its own",
                name=name,
                addresses=f"{other_address},{_address(kv)}",
            )
        self.masters[_address(kv)] = name
        self.leases[_address(kv)] = kv.lease

    async def leave(self) -> None:
        """Removes this master's key by revoking its lease. It waits at most RESIGN_SECONDS for etcd."""
        self._has_left = True
        try:
            async with asyncio.timeout(RESIGN_SECONDS):
                await self._store.lease_revoke(self._lease)
        except (StoreUnavailable, CommandRefused, TimeoutError) as error:
            log.info("could not remove this master's address: its lease will expire", why=error)

    async def readable_formats(self) -> list[tuple[str, int]]:
        """Returns each running master's name and newest readable format. Raises: StoreUnavailable."""
        masters = await self._store.range(Range(PREFIX, prefix_end(PREFIX)))
        formats = await self._store.range(Range(_FORMATS_PREFIX, prefix_end(_FORMATS_PREFIX)))
        by_lease = {kv.lease: int(kv.value) for kv in formats.kvs}
        return [(kv.value.decode(errors="replace"), by_lease.get(kv.lease, 0)) for kv in masters.kvs]

    async def addresses(self) -> list[str]:
        """Returns the API addresses of all running masters. Raises: StoreUnavailable."""
        result = await self._store.range(Range(PREFIX, prefix_end(PREFIX), keys_only=True))
        return [_address(kv) for kv in result.kvs]


def _address(kv: KeyValue) -> str:
    return kv.key.removeprefix(PREFIX).decode(errors="replace")
