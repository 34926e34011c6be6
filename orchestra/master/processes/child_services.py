"""The methods that a master's parent process offers to each of its child processes.

A master is an Orchestra server, which can run as several processes. Only the parent then has the store, the
leader election and the audit log. It also tracks the unfinished uploads to the built-in image registry. One
child runs the scheduler and the controllers and serves the node agents; "control plane" here means only that
child. The other children, the *API processes*, serve API requests. A "term" is one period in which this
master is the elected leader, whose control plane is the active one.

`parent.py` creates a `ParentService` for each child. The child calls its methods by name over its connection
to the parent (`link.py`), from `child.py`, `linked_backend.py` and `linked_store.py`.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from orchestra.api.grpc.members import Members
from orchestra.images.registry.disk import PartialFile
from orchestra.master.parts import MasterParts
from orchestra.master.processes.link import ProcessLink
from orchestra.master.processes.linked_store import SharedRevision, StoreService
from orchestra.master.processes.shared_state import StartupInfo
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.election import LeaderTerm
from orchestra.store.mvcc.model import Compare

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics


class ParentProcess(Protocol):
    """The methods of `parent.Parent` that the service needs. They concern all processes of the master."""

    def startup_info(self) -> StartupInfo: ...

    def broadcast_state(self) -> None:
        """Sends the leader, the Raft members and the rest of `MasterState` to all children immediately."""
        ...

    async def wait_for_unused_term(self) -> LeaderTerm: ...

    async def scrape_all(self) -> "dict[str, Metrics]": ...


class ParentService(StoreService):
    """Serves one child: the store's methods, which it inherits, and everything else that the child needs.

    `parts` has the components of the parent process, and its `backend` is the open store with the leader
    election. `revision` is the store's newest revision, in memory that all processes share.
    """

    def __init__(
        self, parts: MasterParts, parent: ParentProcess, link: ProcessLink, revision: SharedRevision
    ) -> None:
        super().__init__(parts.backend.store, link, revision)
        assert parts.backend.members is not None
        # Lists and changes the members of the store's Raft group.
        self._members: Members = parts.backend.members
        self._parts = parts
        self._parent = parent
        self._term: LeaderTerm | None = None
        self._uploads = parts.registry.uploads
        # The image uploads that the child is writing to, by id: the partial file, and the exit stack whose
        # closing unlocks the upload.
        self._locked_uploads: dict[str, tuple[PartialFile, contextlib.AsyncExitStack]] = {}
        # Completes when the child is ready, with the address at which its control plane accepts calls, or ""
        # for an API process.
        self.is_ready: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        # The child calls the following attributes like methods.

        # Returns the metrics of all processes of the master.
        self.scrape_all = parent.scrape_all
        self.etcd_metrics = parts.backend.etcd_metrics
        # Returns the API addresses of the running masters.
        self.live_addresses = parts.backend.live_addresses
        # Open and close an upload to the image registry.
        self.begin_upload = self._uploads.begin
        self.end_upload = self._uploads.end
        # Appends a line to the audit log, which belongs to the master's access control (`gate`).
        self.add_audit_line = parts.backend.gate.audit.add_line
        # Called with True ("cold") while the control plane's informers are still syncing, and then with
        # False. The leader election prefers a master whose informers have synced, since it can work at once.
        self.set_cold = parts.backend.set_cold

    async def startup_info(self) -> StartupInfo:
        """Returns what the child needs to start."""
        return self._parent.startup_info()

    async def report_ready(self, address: str) -> None:
        """Records that the child is ready to serve."""
        self.is_ready.set_result(address)

    async def wait_for_term(self) -> tuple[Sequence[Compare], bool]:
        """Waits until this master is the leader, in a term that it has not yet given to any child.

        Returns two things. The first is the preconditions that the child adds to each of its transactions, so
        that they fail once the term is over. A restarted child gets a new term, so a delayed write of its
        crashed predecessor fails too.

        The second is whether the term is the first after a graceful stop of all masters. If so, a node that
        has not reconnected counts as shut down and not as crashed.
        """
        await asyncio.shield(self.is_ready)
        self._term = await self._parent.wait_for_unused_term()
        self._parent.broadcast_state()
        return self._term.guards, self._parts.consume_planned_stop()

    async def wait_for_term_end(self) -> None:
        """Returns when the term that `wait_for_term` has last returned is over."""
        assert self._term is not None
        await self._term.over()

    async def change_members(
        self, method_name: str, request: api.AddMemberRequest | api.MemberRequest
    ) -> api.MembersResponse:
        """Calls a method of `Members` by name. All children get the new members before the response."""
        response: api.MembersResponse = await getattr(self._members, method_name)(request)
        self._parent.broadcast_state()
        return response

    async def snapshot(self) -> AsyncGenerator[bytes, None]:
        """Yields the bytes of a backup file."""
        async for chunk in self._members.snapshot():
            yield chunk

    async def lend_upload(self, repository: str, id_: str) -> AsyncGenerator[tuple[Path, int], None]:
        """Locks an image upload for the child, and yields the path and the size of its partial file.

        The lock is released by `return_upload`, or when the stream ends, for example because the child died.
        """
        async with contextlib.AsyncExitStack() as stack:
            partial_file = await stack.enter_async_context(self._uploads.use(repository, id_))
            self._locked_uploads[id_] = partial_file, stack
            stack.callback(self._locked_uploads.pop, id_)
            yield partial_file.path, partial_file.size
            await asyncio.Event().wait()

    async def return_upload(self, id_: str, size: int) -> None:
        """Unlocks an upload. `size` is the size of its file after the child's writes."""
        partial_file, stack = self._locked_uploads[id_]
        partial_file.update_size(size)
        await stack.aclose()
