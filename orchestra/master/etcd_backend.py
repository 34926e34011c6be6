"""The `StoreBackend` for an external etcd cluster (`--store=etcd://...`).

All objects are in etcd. A master's own disk holds only its cryptographic keys and the registry's images.

The masters form no Raft group: they elect the leader through a key in etcd, and each running master announces
its API address in another key.
"""

import asyncio
from collections.abc import Collection
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from orchestra.aio.supervisor import Supervisor
from orchestra.api.grpc.members import Members
from orchestra.apiserver.guarded_store import as_api_errors
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.master.backend import RemoveCopies, ServeEtcd
from orchestra.master.security import open_gate
from orchestra.master.settings import MasterSettings
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import NAMESPACE
from orchestra.security.access.filters.gate import Gate
from orchestra.store.kv.contract import NotProposed, Store, StoreUnavailable
from orchestra.store.kv.election import LeaderElection
from orchestra.store.kv.etcd import EtcdCompactor, EtcdElection, EtcdStore
from orchestra.store.kv.etcd.presence import MasterPresence
from orchestra.store.mvcc.model import Range
from orchestra.store.mvcc.store_format import FORMAT_KEY, STORE_FORMAT, checked_format
from orchestra.store.replication.health import GroupContact
from orchestra.store.replication.network.releases import release_refusal

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics

log = get_logger("master")

UNREACHABLE_HINT = "; check that etcd runs, and that these are its client addresses"
_RELEASE_CHECK_SECONDS = 2.0


class EtcdBackend:
    """A StoreBackend on an external etcd. `stack` owns the connection to etcd and the election."""

    members: Members | None = None
    member = None
    transport = None
    # etcd writes the store's data, not the master.
    disk_bytes_written = 0

    def __init__(
        self,
        store: EtcdStore,
        election: EtcdElection,
        stack: AsyncExitStack,
        gate: Gate,
        presence: MasterPresence,
    ) -> None:
        self.gate = gate
        # Masters on etcd form no Raft group, so this never reports a problem.
        self.contact = GroupContact()
        self._store = store
        self._election = election
        self._stack = stack
        self._presence = presence
        # By API address of a running master: why it is too old.
        self._refusals: dict[str, str] = {}

    @property
    def store(self) -> Store:
        return self._store

    @property
    def election(self) -> LeaderElection:
        return self._election

    def cluster_id(self) -> str:
        return f"{self._store.cluster_id:x}"

    def addresses(self) -> tuple[str, ...]:
        """Returns the API addresses of the masters that announce their presence in etcd."""
        return tuple(sorted(self._presence.masters))

    def image_replica_count(self) -> int:
        """Returns how many running masters store images. This master counts even before it is announced."""
        own_name = self.gate.keys.name
        return len({own_name, *self._presence.masters.values()})

    async def live_addresses(self) -> list[str]:
        """Like `addresses()`, but asks etcd now instead of using the result of the background watch."""
        with as_api_errors():
            return await self._presence.addresses()

    def names(self) -> tuple[str, ...]:
        """Returns no names, because masters on etcd form no Raft group."""
        return ()

    async def masters_not_ready(self) -> list[str]:
        """A master that is down is known only from the cluster's keys, which an open cluster lacks."""
        keys = self.gate.keys
        with as_api_errors():
            running = await self._presence.readable_formats()
        down = set(keys.trust.masters) - {keys.name, *(name for name, _ in running)}
        return sorted(down | {name for name, readable in running if readable < STORE_FORMAT})

    def refusals(self) -> Collection[str]:
        return self._refusals.values()

    async def _refuse_old_masters(self, own_address: str) -> None:
        """Finds the masters that are too old, and keeps them from leading. Nothing can keep them off etcd."""
        presence = self._presence
        # By the lease of a master that has answered: why it is refused, or "".
        answers: dict[int, str] = {}
        while True:
            await asyncio.sleep(_RELEASE_CHECK_SECONDS)
            # A master that listens on all interfaces may announce no address.
            others = presence.masters.keys() - {own_address, ""}
            running = {address: presence.leases[address] for address in others}
            for address, lease in running.items():
                if lease not in answers:
                    why = await release_refusal((address,), self.gate.keys.dial_tls)
                    if why is not None:
                        answers[lease] = why
                    if why:
                        log.warning(why)
            self._refusals = {
                address: why for address, lease in running.items() if (why := answers.get(lease))
            }
            try:
                for address in self._refusals:
                    await self._election.depose(address)
            except StoreUnavailable as error:
                log.debug("cannot end the term of a master that is too old", why=error)

    async def start(
        self,
        supervisor: Supervisor,
        api_address: str,
        serve_etcd: ServeEtcd | None = None,
        remove_copies: RemoveCopies | None = None,
    ) -> None:
        """Announces this master's API address in etcd, and makes it a candidate in the election."""
        supervisor.start("presence", lambda: self._presence.keep(api_address))
        supervisor.start("masters", self._presence.follow)
        supervisor.start("releases", lambda: self._refuse_old_masters(api_address))
        await self._stack.enter_async_context(self._election)
        supervisor.adopt(self._store.supervisor)
        supervisor.adopt(self._election.supervisor)

    def lead(self, supervisor: Supervisor, recorder: Recorder) -> None:
        """Starts the leader's task that compacts etcd's history, which etcd by default never does."""
        supervisor.start("compactor", EtcdCompactor(self._store).run)

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds nothing: etcd serves its own metrics."""

    async def failed(self) -> None:
        """Waits for a permanent failure of the store. It never returns, because etcd may always recover."""
        await asyncio.get_running_loop().create_future()

    def set_cold(self, cold: bool) -> None:
        """Does nothing. On etcd, the election ignores whether a master is cold."""

    async def transfer_leadership(self) -> None:
        """Withdraws this master's address, which removes it from the Service `kubernetes`.

        Leadership is given up later, by `close`, which lets another master lead at once.
        """
        await self._presence.leave()

    async def close(self) -> None:
        """Leaves the election, and closes the connection to etcd."""
        await self._stack.aclose()


async def open_etcd(settings: MasterSettings) -> EtcdBackend:
    """Connects to the etcd cluster. Raises: OrchestraError when no member answers."""
    async with AsyncExitStack() as stack:
        try:
            store = await stack.enter_async_context(
                await EtcdStore.open(settings.etcd, access=settings.etcd_access)
            )
        except StoreUnavailable as error:
            # Here, NotProposed means that etcd has refused the credentials or that TLS has failed. The
            # error's message says which.
            is_cause_known = isinstance(error, NotProposed)
            hint = "" if is_cause_known else UNREACHABLE_HINT
            scheme = "https" if settings.etcd_access.tls else "etcd"
            raise OrchestraError(f"--store={scheme}://{','.join(settings.etcd)}: {error}{hint}") from error
        port = int(settings.listen.rpartition(":")[2])
        election = EtcdElection(store, settings.name, settings.api_address(port))
        log.info("opened the store", etcd=",".join(settings.etcd), revision=store.revision)
        checked_format((await store.range(Range(FORMAT_KEY))).kvs, "the store in etcd")
        # The cluster is new if etcd has no namespace `default`. Only then may `open_gate` generate the
        # cluster's cryptographic keys.
        namespaces = await store.range(Range(NAMESPACE.key("", NAMESPACE_DEFAULT).encode(), count_only=True))
        gate = await open_gate(settings, is_new=not namespaces.count)
        presence = MasterPresence(store, settings.name)
        # Load the other masters now. Otherwise the first image push would be stored on this master only.
        await presence.load()
        asked = (release_refusal((address,), gate.keys.dial_tls) for address in presence.masters)
        for refusal in filter(None, await asyncio.gather(*asked)):
            raise OrchestraError(refusal)
        return EtcdBackend(store, election, stack.pop_all(), gate, presence)
    raise AssertionError("unreachable")
