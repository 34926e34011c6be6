"""Tracks which masters run on an etcd cluster.

Each master keeps a key with a lease, which expires when the master dies. Renewing a lease writes nothing.
"""

import asyncio
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.kv.contract import LeaseNotFound, Refused, Store, StoreUnavailable
from orchestra.store.kv.etcd.election import RESIGN_SECONDS, TTL_SECONDS
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Put, Range, Txn

log = get_logger("store.etcd.presence")

PREFIX: Final = b"/registry/masterleases/"


class Presence:
    """Keeps this master's key alive, and reads the keys of all masters."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._lease = 0
        self._has_left = False

    async def keep(self, address: str) -> None:
        """Publishes this master's API address, and renews its lease until `leave` is called."""
        while not self._has_left:
            try:
                if self._lease:
                    await self._store.lease_keep_alive(self._lease)
                else:
                    lease = await self._store.lease_grant(TTL_SECONDS)
                    await self._store.txn(Txn(success=[Put(PREFIX + address.encode(), b"", lease)]))
                    self._lease = lease
            except LeaseNotFound:
                self._lease = 0
            except StoreUnavailable as error:
                log.debug("cannot show that this master runs", why=error)
            await asyncio.sleep(TTL_SECONDS / 3)

    async def leave(self) -> None:
        """Removes the key. Bound: RESIGN_SECONDS."""
        self._has_left = True
        try:
            async with asyncio.timeout(RESIGN_SECONDS):
                await self._store.lease_revoke(self._lease)
        except (StoreUnavailable, Refused, TimeoutError) as error:
            log.info("could not remove this master's address: its lease will expire", why=error)

    async def addresses(self) -> list[str]:
        """Returns the API addresses of all running masters. Raises: StoreUnavailable."""
        found = await self._store.range(Range(PREFIX, prefix_end(PREFIX), keys_only=True))
        return [kv.key.removeprefix(PREFIX).decode() for kv in found.kvs]
