"""What the leader does for the requests of `LeaderClient`, its own and those of other members."""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence

from orchestra.base.errors import OrchestraError
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotLeader
from orchestra.store.replication.leader.housekeeping import Housekeeping
from orchestra.store.replication.leader.reconfiguration import Reconfiguration
from orchestra.store.replication.network.messages import Answer, Ask, PeerMessage

ANSWERS_MAX = 1024


class LeaderService:
    """Answers each request once, and repeats that answer when the request comes again.

    Bound: the last ANSWERS_MAX answers, and ANSWERS_MAX requests at a time.
    """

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
        self._own = core.node
        self._reconfiguration = reconfiguration
        self._housekeeping = housekeeping
        self._read_barrier = read_barrier
        self._send = send
        self._timeout_seconds = timeout_seconds
        # By member and request id.
        self._working: dict[tuple[int, int], asyncio.Task[None]] = {}
        self._answered: OrderedDict[tuple[int, int], pb.Answer] = OrderedDict()
        self._closed = False

    def asked(self, ask: Ask) -> None:
        """Takes a request from another member, and sends the answer when it is done."""
        key = ask.frm, ask.question.id
        answer = self._answered.get(key)
        if answer is not None:
            self._send((Answer(self._own, ask.frm, answer),))
        elif key not in self._working and not self._closed and len(self._working) < ANSWERS_MAX:
            task = asyncio.get_running_loop().create_task(self._work(ask))
            self._working[key] = task
            task.add_done_callback(lambda _: self._working.pop(key, None))

    async def _work(self, ask: Ask) -> None:
        try:
            async with asyncio.timeout(self._timeout_seconds):
                answer = await self.answer(ask.question)
        except TimeoutError:
            # The client has timed out as well.
            return
        if answer.refusal not in (NotLeader.__name__, StoreUnavailable.__name__):
            self._answered[ask.frm, ask.question.id] = answer
            if len(self._answered) > ANSWERS_MAX:
                self._answered.popitem(last=False)
        self._send((Answer(self._own, ask.frm, answer),))

    async def answer(self, request: pb.Ask) -> pb.Answer:
        """Does a request. An error becomes the answer's refusal, by the name of its class."""
        try:
            answer = await self.respond(request)
        except NotProposed as error:
            answer = pb.Answer(refusal=NotLeader.__name__, message=str(error))
        except StoreUnavailable as error:
            kind = NoSpace if isinstance(error, NoSpace) else StoreUnavailable
            answer = pb.Answer(refusal=kind.__name__, message=str(error))
        except OrchestraError as error:
            answer = pb.Answer(refusal=type(error).__name__, message=str(error))
        answer.id = request.id
        return answer

    async def respond(self, request: pb.Ask) -> pb.Answer:
        """Does a request. Raises: NotLeader, LeaseNotFound, MembershipRefused, StoreUnavailable."""
        housekeeping = self._leading()
        match request.WhichOneof("question"):
            case "keep_alive":
                return pb.Answer(number=await self.keep_alive(request.keep_alive))
            case "remaining":
                await self._apply_grant(housekeeping, request.remaining)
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

    def _leading(self) -> Housekeeping:
        housekeeping = self._housekeeping()
        if housekeeping is None:
            raise NotLeader(self._core.leader)
        return housekeeping

    async def keep_alive(self, lease: int) -> int:
        """Renews a lease; its time to live in seconds. Raises: NotLeader, LeaseNotFound, StoreUnavailable."""
        housekeeping = self._leading()
        confirmation = housekeeping.confirmation
        now = confirmation.now()
        # A committed entry that is not applied yet may revoke the lease.
        if (
            confirmation.covers(now)
            and self._core.applied == self._core.commit
            and housekeeping.lessor.knows(lease)
        ):
            return await housekeeping.lessor.keep_alive(lease)
        await self._apply_grant(housekeeping, lease)
        seconds = await housekeeping.lessor.keep_alive(lease)
        # Confirms that this member still leads: a new leader may have expired the lease.
        await self._read_barrier()
        if self._housekeeping() is not housekeeping:
            raise NotLeader(self._core.leader)
        confirmation.asked_at = now
        return seconds

    async def _apply_grant(self, housekeeping: Housekeeping, lease: int) -> None:
        """Another member may have applied and answered the grant of the lease before this one."""
        if not housekeeping.lessor.knows(lease):
            await self._read_barrier()

    def stop(self) -> None:
        """Takes no more requests."""
        self._closed = True

    async def close(self) -> None:
        """Takes no more requests, and cancels those under way."""
        self.stop()
        working = list(self._working.values())
        for task in working:
            task.cancel()
        if working:
            await asyncio.wait(working)
