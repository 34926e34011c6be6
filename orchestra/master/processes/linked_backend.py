"""Gives a child process access to the store, in a master (control plane server) with several processes.

Only the parent process has the store, the leader election, the Raft membership, the audit log and the table
of image uploads. Each `Linked...` class here stands in for one of them in a child. It calls the parent's
`child_services.ParentService`, or reads the `MasterState` that the parent sends regularly. `child.py` creates
these objects.

The *link* is the connection to the parent. Its `call` awaits a method's result, `notify` does not wait, and
`open_stream` and `items` read from a generator.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.backups import BackupItems
from orchestra.api.grpc.members import Members
from orchestra.images.registry.disk import PartialFile, RegistryDisk
from orchestra.images.registry.uploads import Uploads
from orchestra.master.processes.link import ProcessLink
from orchestra.master.processes.shared_state import MasterState
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.filters.audit import AuditLog, AuditSettings
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import Attributes, User
from orchestra.store.events import Recorder
from orchestra.store.kv.contract import Store
from orchestra.store.kv.election import Leader
from orchestra.store.mvcc.model import Compare
from orchestra.store.objects import ObjectStore
from orchestra.store.replication.health import GroupContact

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics

# A process hashes an upload's data as it arrives, and keeps that SHA-256 state for this many uploads. The
# file of any other upload is read again to hash it when the upload completes.
_PARTIAL_FILES_MAX: Final = 64


class LinkedTerm:
    """A term: one period in which this master is the leader, and so runs the scheduler and the controllers.

    It is not a Raft term. The parent wins the election, and this child does the leader's work. `guards` are
    the comparisons to add to each transaction, so that the store rejects it after the term has ended.
    """

    def __init__(
        self, link: ProcessLink, guards: Sequence[Compare], leadership_uncertain: asyncio.Event
    ) -> None:
        self.guards = guards
        self._link = link
        self._leadership_uncertain = leadership_uncertain

    async def over(self) -> None:
        """Returns when the term has ended, or when the parent has been silent for too long to be sure."""
        await first_of(self._link.call("wait_for_term_end"), self._leadership_uncertain.wait())


class LinkedElection:
    """A LeaderElection that mirrors the parent's election."""

    def __init__(self, link: ProcessLink) -> None:
        self.leader: Leader | None = None
        # Set while the parent has been silent for so long that another master may lead.
        self.leadership_uncertain = asyncio.Event()
        self._link = link
        self._changed = asyncio.Event()
        self._is_after_planned_stop = False

    def update(self, leader: Leader | None) -> None:
        """Sets the current leader, and wakes the callers of `changed` if it differs."""
        if leader != self.leader:
            self.leader = leader
            self._changed.set()
            self._changed = asyncio.Event()

    async def won(self) -> LinkedTerm:
        """Waits until this master leads, and returns the term in which this child may run the controllers.

        A restarted child always gets a new term, so the store rejects delayed writes of the crashed child.
        """
        guards, self._is_after_planned_stop = await self._link.call("wait_for_term")
        return LinkedTerm(self._link, guards, self.leadership_uncertain)

    async def changed(self) -> None:
        """Waits until `leader` changes."""
        await self._changed.wait()

    def consume_planned_stop(self) -> bool:
        """Returns whether the term from the last `won` is the first after a graceful stop of all masters.

        If so, the nodes were probably shut down too, so one that has not reconnected does not count as
        crashed. Despite the method's name, the result stays the same until the next `won`.
        """
        return self._is_after_planned_stop


class LinkedMembers(Members):
    """The members of the masters' Raft group. The parent lists and changes them."""

    def __init__(self, link: ProcessLink, state: Callable[[], MasterState]) -> None:
        self._link = link
        self._state = state

    def list_members(self) -> api.MembersResponse:
        """Returns all members, as the parent has last reported them."""
        return self._state().members

    async def add(self, request: api.AddMemberRequest) -> api.MembersResponse:
        """Adds a member."""
        return await self._change("add", request)

    async def remove(self, request: api.MemberRequest) -> api.MembersResponse:
        """Removes a member."""
        return await self._change("remove", request)

    async def promote(self, request: api.MemberRequest) -> api.MembersResponse:
        """Makes a learner a voter."""
        return await self._change("promote", request)

    async def move_leader(self, request: api.MemberRequest) -> api.MembersResponse:
        """Transfers the Raft leadership to the named member, or to any other if none is named."""
        return await self._change("move_leader", request)

    def snapshot(self) -> AsyncIterator[bytes]:
        """Returns the chunks of a backup file of the store."""
        return self._link.items("snapshot")

    async def _change(
        self, method_name: str, request: api.AddMemberRequest | api.MemberRequest
    ) -> api.MembersResponse:
        response: api.MembersResponse = await self._link.call("change_members", method_name, request)
        return response


class LinkedAudit(AuditLog):
    """An audit log that sends its records to the parent, which alone writes and rotates the file.

    `master_user` is the user as which this master's processes forward calls to each other.
    """

    def __init__(self, settings: AuditSettings, link: ProcessLink, master_user: str) -> None:
        super().__init__(settings)
        self._link = link
        self._master_user = master_user

    def record(
        self,
        method: str,
        source: str,
        user: User,
        effective_user: User,
        attributes: Attributes,
        code: str,
        extra_fields: Mapping[str, Any],
    ) -> None:
        """Records a call, unless another process of this master has recorded and then forwarded it."""
        # A process forwards a call by authenticating as `_master_user` and impersonating the original caller.
        is_forwarded = user.name == self._master_user and effective_user != user
        if not is_forwarded:
            super().record(method, source, user, effective_user, attributes, code, extra_fields)

    def add_line(self, line: bytes) -> None:
        """Sends an encoded record to the parent."""
        self._link.notify("add_audit_line", line)


class LinkedUploads(Uploads):
    """The image uploads in progress. The parent tracks them, as each request may reach a different child."""

    def __init__(self, disk: RegistryDisk, link: ProcessLink) -> None:
        super().__init__(disk)
        self._link = link
        # The partial files of recent uploads, each with the SHA-256 state of its data so far.
        self._partial_files: dict[Path, PartialFile] = {}

    async def begin(self, repository: str) -> str:
        """Opens an upload, and returns its id."""
        return str(await self._link.call("begin_upload", repository))

    @contextlib.asynccontextmanager
    async def use(self, repository: str, id_: str) -> AsyncIterator[PartialFile]:
        """Locks an upload at the parent, and yields its partial file. A disk error ends the upload.

        Raises: RegistryApiError.
        """
        # `lend_upload` locks the upload. The lock is released by `return_upload`, or when this stream ends.
        lock_stream = self._link.open_stream("lend_upload", repository, id_)
        partial_file = None
        try:
            path, size = await anext(lock_stream)
            partial_file = self._partial_files.setdefault(path, PartialFile(path))
            if len(self._partial_files) > _PARTIAL_FILES_MAX:
                del self._partial_files[next(iter(self._partial_files))]
            # If another process has appended to the file, this discards the outdated SHA-256 state.
            partial_file.update_size(size)
            yield partial_file
        except OSError:
            await self.end(id_)
            raise
        finally:
            try:
                if partial_file is not None:
                    await self._link.call("return_upload", id_, partial_file.size)
            finally:
                lock_stream.close()

    async def end(self, id_: str) -> None:
        """Closes an upload, and deletes its partial file."""
        await self._link.call("end_upload", id_)


class LinkedBackend:
    """Implements `StoreBackend`, a master's interface to its store, by forwarding to the parent.

    The parent also runs the store's background tasks. `store` is a `LinkedStore`, this child's stand-in for
    the parent's store. `gate` authenticates and authorizes API requests.
    """

    def __init__(self, link: ProcessLink, store: Store, gate: Gate, state: MasterState) -> None:
        self.store = store
        self.gate = gate
        self.election = LinkedElection(link)
        self.members = LinkedMembers(link, lambda: self.state)
        # `contact.problem` is a message for clients while this master cannot serve requests, because it is
        # cut off from the Raft leader or far behind it. Otherwise it is "". `update` copies the parent's.
        self.contact = GroupContact()
        self._link = link
        self.update(state)

    def update(self, state: MasterState) -> None:
        """Applies the master's current state, as sent by the parent."""
        self.state = state
        self.election.update(state.leader)
        self.contact.set_problem(state.problem)

    @property
    def disk_bytes_written(self) -> int:
        """How many bytes the master has written to its disk."""
        return self.state.disk_bytes_written

    def cluster_id(self) -> str:
        """Returns the id of the Raft group."""
        return self.state.cluster_id

    def addresses(self) -> tuple[str, ...]:
        """Returns the API addresses of all masters."""
        return self.state.addresses

    async def live_addresses(self) -> list[str]:
        """Returns the API addresses of the running masters."""
        return list(await self._link.call("live_addresses"))

    def names(self) -> tuple[str, ...]:
        """Returns the names of all masters."""
        return self.state.names

    def image_replica_count(self) -> int:
        """Returns how many masters store the images of the built-in registry, which is all of them."""
        return len(self.state.names)

    async def start(self, supervisor: Supervisor, api_address: str, objects: ObjectStore) -> None:
        """Does nothing: the parent publishes the master's addresses."""

    def lead(self, supervisor: Supervisor, recorder: Recorder, items: BackupItems | None = None) -> None:
        """Does nothing: the parent starts the store's leader-only tasks, such as scheduled backups."""

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds nothing: the parent reports the metrics of the store."""

    async def etcd_metrics(self) -> "Metrics":
        """Returns the metrics of the store in the parent, under etcd's names."""
        metrics: Metrics = await self._link.call("etcd_metrics")
        return metrics

    async def failed(self) -> None:
        """Returns when the parent has exited, which leaves this child without a store."""
        await self._link.lost.wait()

    def set_cold(self, cold: bool) -> None:
        """Tells the parent whether this master's informer caches are still being filled ("cold").

        A cold master could not run the controllers at once, so it waits longer than other masters before it
        starts a Raft election.
        """
        self._link.notify("set_cold", cold)

    async def transfer_leadership(self) -> None:
        """Does nothing: the parent transfers the leadership before it stops its children."""

    async def close(self) -> None:
        """Closes the link."""
        self._link.close()
