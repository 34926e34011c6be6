"""The StoreBackend of a process that the master's first process has started."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.backups import BackupItems
from orchestra.api.grpc.members import Members
from orchestra.images.registry.disk import Disk, Draft
from orchestra.images.registry.uploads import Uploads
from orchestra.master.processes.link import Link
from orchestra.master.processes.shared_state import View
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

# The uploads whose running digest a process remembers. Others are read again at their end.
_DRAFTS_MAX: Final = 64


class LinkedTerm:
    """A LeaderTerm that the first process has won, and has given to this one."""

    def __init__(self, link: Link, guards: Sequence[Compare], doubted: asyncio.Event) -> None:
        self.guards = guards
        self._link = link
        self._doubted = doubted

    async def over(self) -> None:
        """Returns when the term has ended, or when the first process is too silent to tell."""
        await first_of(self._link.call("term_over"), self._doubted.wait())


class LinkedElection:
    """A LeaderElection that follows the one of the first process."""

    def __init__(self, link: Link) -> None:
        self.leader: Leader | None = None
        # It is set while the first process is silent.
        self.doubted = asyncio.Event()
        self._link = link
        self._changed = asyncio.Event()
        self._is_after_planned_stop = False

    def take(self, leader: Leader | None) -> None:
        """Takes the leader that the first process knows."""
        if leader != self.leader:
            self.leader = leader
            self._changed.set()
            self._changed = asyncio.Event()

    async def won(self) -> LinkedTerm:
        """Waits until this master leads, in a term that no other control plane has had."""
        guards, self._is_after_planned_stop = await self._link.call("won")
        return LinkedTerm(self._link, guards, self.doubted)

    async def changed(self) -> None:
        """Waits until `leader` changes."""
        await self._changed.wait()

    def ends_planned_stop(self) -> bool:
        """Returns what PlannedStop.ends has said of the last term."""
        return self._is_after_planned_stop


class LinkedMembers(Members):
    """The members of the masters' group, which the first process lists and changes."""

    def __init__(self, link: Link, view: Callable[[], View]) -> None:
        self._link = link
        self._view = view

    def listed(self) -> api.MembersResponse:
        """All members, as the first process has last told them."""
        return self._view().members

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
        """Transfers the leadership."""
        return await self._change("move_leader", request)

    def snapshot(self) -> AsyncIterator[bytes]:
        """The bytes of a backup file."""
        return self._link.items("snapshot")

    async def _change(self, how: str, request: Any) -> api.MembersResponse:
        response: api.MembersResponse = await self._link.call("change_members", how, request)
        return response


class LinkedAudit(AuditLog):
    """Sends its records to the first process, which alone writes and rotates the file.

    `sibling` is the user that the master's other processes call as. They have recorded those calls.
    """

    def __init__(self, settings: AuditSettings, link: Link, sibling: str) -> None:
        super().__init__(settings)
        self._link = link
        self._sibling = sibling

    def record(
        self,
        method: str,
        source: str,
        user: User,
        acts_as: User,
        asked: Attributes,
        code: str,
        more: Mapping[str, Any],
    ) -> None:
        """Sends the event for one call."""
        if user.name != self._sibling or acts_as == user:
            super().record(method, source, user, acts_as, asked, code, more)

    def add_line(self, line: bytes) -> None:
        """Sends an encoded record."""
        self._link.tell("add_audit_line", line)


class LinkedUploads(Uploads):
    """The master's uploads, which its first process keeps track of: each request may come to another one."""

    def __init__(self, disk: Disk, link: Link) -> None:
        super().__init__(disk)
        self._link = link
        self._drafts: dict[Path, Draft] = {}

    async def begin(self, repository: str) -> str:
        """Opens an upload, and returns its id."""
        return str(await self._link.call("begin_upload", repository))

    @contextlib.asynccontextmanager
    async def use(self, repository: str, id_: str) -> AsyncIterator[Draft]:
        """Borrows an upload's draft. A disk error ends the upload. Raises: Refusal."""
        loan = self._link.open("lend_upload", repository, id_)
        draft = None
        try:
            path, size = await anext(loan)
            draft = self._drafts.setdefault(path, Draft(path))
            if len(self._drafts) > _DRAFTS_MAX:
                del self._drafts[next(iter(self._drafts))]
            draft.has_grown_to(size)
            yield draft
        except OSError:
            await self.end(id_)
            raise
        finally:
            try:
                if draft is not None:
                    await self._link.call("return_upload", id_, draft.size)
            finally:
                loan.close()

    async def end(self, id_: str) -> None:
        """Closes an upload, and deletes its draft."""
        await self._link.call("end_upload", id_)


class LinkedBackend:
    """A StoreBackend without a store. What a store needs in the background, the first process does."""

    def __init__(self, link: Link, store: Store, gate: Gate, view: View) -> None:
        self.store = store
        self.gate = gate
        self.election = LinkedElection(link)
        self.members = LinkedMembers(link, lambda: self.view)
        self.contact = GroupContact()
        self._link = link
        self.take(view)

    def take(self, view: View) -> None:
        """Takes what the first process tells."""
        self.view = view
        self.election.take(view.leader)
        self.contact.set_problem(view.problem)

    @property
    def disk_bytes_written(self) -> int:
        """How many bytes the master has written to its disk."""
        return self.view.disk_bytes_written

    def cluster_id(self) -> str:
        """Returns the id of the Raft group."""
        return self.view.cluster_id

    def addresses(self) -> tuple[str, ...]:
        """Returns the API addresses of all masters."""
        return self.view.addresses

    async def live_addresses(self) -> list[str]:
        """Returns the API addresses of the running masters."""
        return list(await self._link.call("live_addresses"))

    def names(self) -> tuple[str, ...]:
        """Returns the names of all masters."""
        return self.view.names

    def image_holders(self) -> int:
        """Returns the number of masters."""
        return len(self.view.names)

    async def start(self, supervisor: Supervisor, api_address: str, objects: ObjectStore) -> None:
        """Does nothing: the first process publishes the master's addresses."""

    def lead(self, supervisor: Supervisor, recorder: Recorder, items: BackupItems | None = None) -> None:
        """Does nothing: the first process watches the other masters, and takes the backups."""

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds none: the first process has those of the store."""

    async def failed(self) -> None:
        """Returns when the first process has ended."""
        await self._link.lost.wait()

    def set_cold(self, cold: bool) -> None:
        """Tells the first process, which has the store."""
        self._link.tell("set_cold", cold)

    async def transfer_leadership(self) -> None:
        """Does nothing: the first process hands the leadership over before it stops the others."""

    async def close(self) -> None:
        """Closes the link."""
        self._link.close()
