"""Answers the requests that only the Raft leader can answer: about leases, members and the leadership.

The requests come from the `LeaderClient` of another member or of this one.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence

from orchestra.aio.waiting import spawn
from orchestra.base.errors import OrchestraError
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotLeader
from orchestra.store.replication.leader.housekeeping import Housekeeping
from orchestra.store.replication.leader.reconfiguration import Reconfiguration
from orchestra.store.replication.network.messages import LeaderRequest, LeaderResponse, PeerMessage

# Limits both the number of remembered answers, and the number of requests from other members in progress.
ANSWERS_MAX = 1024


class LeaderService:
    """Executes each request once, and repeats the remembered answer when the request is resent."""

    def __init__(
        self,
        core: RaftCore,
        reconfiguration: Reconfiguration,
        housekeeping: Callable[[], Housekeeping | None],
        read_barrier: Callable[[], Awaitable[None]],
        send: Callable[[Sequence[PeerMessage]], None],
        timeout_seconds: float,
    ) -> None:
        """Creates the service. `housekeeping` returns None while this member does not lead."""
        self._core = core
        self._own_id = core.node
        self._reconfiguration = reconfiguration
        self._housekeeping = housekeeping
        self._read_barrier = read_barrier
        self._send = send
        self._timeout_seconds = timeout_seconds
        # The requests in progress, and the most recent answers, by (sender's id, request id).
        self._in_progress: dict[tuple[int, int], asyncio.Task[None]] = {}
        self._answers: OrderedDict[tuple[int, int], pb.Answer] = OrderedDict()
        self._closed = False

    def handle_request(self, request: LeaderRequest) -> None:
        """Starts to execute a request from another member. The answer is sent when it is done."""
        key = request.frm, request.question.id
        answer = self._answers.get(key)
        if answer is not None:
            self._send((LeaderResponse(self._own_id, request.frm, answer),))
        elif key not in self._in_progress and not self._closed and len(self._in_progress) < ANSWERS_MAX:
            task = spawn(self._answer_remote(request), "leader request")
            self._in_progress[key] = task
            task.add_done_callback(lambda _: self._in_progress.pop(key, None))

    async def _answer_remote(self, request: LeaderRequest) -> None:
        try:
            async with asyncio.timeout(self._timeout_seconds):
                answer = await self.answer(request.question)
        except TimeoutError:
            # The client has timed out as well.
            return
        # These two refusals are temporary, so a resent request is executed again.
        if answer.refusal not in (NotLeader.__name__, StoreUnavailable.__name__):
            self._answers[request.frm, request.question.id] = answer
            if len(self._answers) > ANSWERS_MAX:
                self._answers.popitem(last=False)
        self._send((LeaderResponse(self._own_id, request.frm, answer),))

    async def answer(self, request: pb.Ask) -> pb.Answer:
        """Executes a request. An error is returned in the answer, with its class name as the `refusal`."""
        try:
            answer = await self._execute(request)
        except NotProposed as error:
            # The write never reached the Raft log, so the client can safely send the request again.
            answer = pb.Answer(refusal=NotLeader.__name__, message=str(error))
        except StoreUnavailable as error:
            # NoSpace (the disk is full) keeps its name. All other subclasses are reported as the base class.
            kind = NoSpace if isinstance(error, NoSpace) else StoreUnavailable
            answer = pb.Answer(refusal=kind.__name__, message=str(error))
        except OrchestraError as error:
            answer = pb.Answer(refusal=type(error).__name__, message=str(error))
        answer.id = request.id
        return answer

    async def _execute(self, request: pb.Ask) -> pb.Answer:
        """Executes a request. Raises: NotLeader, LeaseNotFound, MembershipRefused, StoreUnavailable."""
        housekeeping = self._require_housekeeping()
        # The fields `keep_alive` and `remaining` are lease ids. Their answer is a time to live in seconds.
        match request.WhichOneof("question"):
            case "keep_alive":
                return pb.Answer(number=await self.keep_alive(request.keep_alive))
            case "remaining":
                await self._wait_for_grant(housekeeping, request.remaining)
                return pb.Answer(number=housekeeping.lessor.remaining_seconds(request.remaining))
            case "member_add":
                return await self._reconfiguration.add(request.member_add)
            case "member_remove":
                return await self._reconfiguration.remove(request.member_remove)
            case "member_update":
                return await self._reconfiguration.update(request.member_update)
            case "member_promote":
                return await self._reconfiguration.promote(request.member_promote)
            case "move_leader":
                return await self._reconfiguration.transfer_leadership(request.move_leader)
            case _:
                raise StoreUnavailable("the leader runs an older version that does not know this request")

    def _require_housekeeping(self) -> Housekeeping:
        """Returns the Housekeeping of this leader's term. Raises: NotLeader."""
        housekeeping = self._housekeeping()
        if housekeeping is None:
            raise NotLeader(self._core.leader)
        return housekeeping

    async def keep_alive(self, lease: int) -> int:
        """Renews a lease, and returns its time to live in seconds.

        Raises: NotLeader, LeaseNotFound, StoreUnavailable.
        """
        housekeeping = self._require_housekeeping()
        # A deposed leader must not renew a lease that its successor lets expire, so a renewal normally waits
        # for a read barrier. `LeadershipConfirmation` explains when it is safe to skip that.
        confirmation = housekeeping.confirmation
        started_at = confirmation.now()
        # All committed entries also have to be applied, because one of them might revoke the lease.
        if (
            confirmation.covers(started_at)
            and self._core.applied == self._core.commit
            and housekeeping.lessor.has_lease(lease)
        ):
            return await housekeeping.lessor.keep_alive(lease)
        await self._wait_for_grant(housekeeping, lease)
        seconds = await housekeeping.lessor.keep_alive(lease)
        # Confirms that this member still leads: a new leader may have expired the lease.
        await self._read_barrier()
        if self._housekeeping() is not housekeeping:
            raise NotLeader(self._core.leader)
        confirmation.asked_at = started_at
        return seconds

    async def _wait_for_grant(self, housekeeping: Housekeeping, lease: int) -> None:
        """Waits for a read barrier if the lease is unknown, since an unapplied write may create the lease.

        A follower can apply that write before the leader does, and give the lease's id to its client.
        """
        if not housekeeping.lessor.has_lease(lease):
            await self._read_barrier()

    def stop(self) -> None:
        """Stops accepting requests from other members."""
        self._closed = True

    async def close(self) -> None:
        """Stops accepting requests from other members, and cancels those in progress."""
        self.stop()
        working = list(self._in_progress.values())
        for task in working:
            task.cancel()
        if working:
            await asyncio.wait(working)
