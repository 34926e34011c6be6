"""What a master's first process does for one of the others."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from orchestra.api.grpc.members import Members
from orchestra.images.registry.disk import Draft
from orchestra.master.parts import MasterParts
from orchestra.master.processes.link import Link
from orchestra.master.processes.linked_store import SharedRevision, StoreService
from orchestra.master.processes.shared_state import Welcome
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.election import LeaderTerm
from orchestra.store.mvcc.model import Compare

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics


class Family(Protocol):
    """All processes of the master, as the first one sees them."""

    def welcome(self) -> Welcome: ...

    def tell_view(self) -> None: ...

    async def fresh_term(self) -> LeaderTerm: ...

    async def scrapes(self) -> "dict[str, Metrics]": ...


class Served(StoreService):
    """The service of the first process at its end of a link. `linked_backend.py` has its callers."""

    def __init__(self, parts: MasterParts, family: Family, link: Link, revision: SharedRevision) -> None:
        super().__init__(parts.backend.store, link, revision)
        assert parts.backend.members is not None
        self._members: Members = parts.backend.members
        self._parts = parts
        self._family = family
        self._term: LeaderTerm | None = None
        self._uploads = parts.registry.uploads
        # The drafts that the process has borrowed, each with what gives it back.
        self._loans: dict[str, tuple[Draft, contextlib.AsyncExitStack]] = {}
        # Its result is the address at which the process takes calls of the others, if it has one.
        self.is_ready: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.scrapes = family.scrapes
        self.live_addresses = parts.backend.live_addresses
        self.begin_upload = self._uploads.begin
        self.end_upload = self._uploads.end
        self.add_audit_line = parts.backend.gate.audit.add_line
        self.set_cold = parts.backend.set_cold

    async def welcome(self) -> Welcome:
        """Returns what the process needs to start."""
        return self._family.welcome()

    async def ready(self, address: str) -> None:
        """Takes the news that the process serves."""
        self.is_ready.set_result(address)

    async def won(self) -> tuple[Sequence[Compare], bool]:
        """Waits for a term, and returns its guards and whether it is the first after a planned stop."""
        await asyncio.shield(self.is_ready)
        self._term = await self._family.fresh_term()
        self._family.tell_view()
        return self._term.guards, self._parts.ends_planned_stop()

    async def term_over(self) -> None:
        """Returns when the term that `won` has last returned is over."""
        assert self._term is not None
        await self._term.over()

    async def change_members(self, how: str, request: Any) -> api.MembersResponse:
        """Calls a method of Members. All processes know the result before its caller does."""
        response: api.MembersResponse = await getattr(self._members, how)(request)
        self._family.tell_view()
        return response

    async def snapshot(self) -> AsyncGenerator[bytes, None]:
        """Yields the bytes of a backup file."""
        async for chunk in self._members.snapshot():
            yield chunk

    async def lend_upload(self, repository: str, id_: str) -> AsyncGenerator[tuple[Path, int], None]:
        """Yields the file and the size of an upload. The loan ends with the stream, or with its return."""
        async with contextlib.AsyncExitStack() as stack:
            draft = await stack.enter_async_context(self._uploads.use(repository, id_))
            self._loans[id_] = draft, stack
            stack.callback(self._loans.pop, id_)
            yield draft.path, draft.size
            await asyncio.Event().wait()

    async def return_upload(self, id_: str, size: int) -> None:
        """Ends a loan, after which the upload has this size."""
        draft, stack = self._loans[id_]
        draft.has_grown_to(size)
        await stack.aclose()
