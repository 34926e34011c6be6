"""Requests that only the leader can answer: lease renewals, membership changes, leadership transfer."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.mvcc.errors import LeaseNotFound
from orchestra.store.raft.errors import NotLeader
from orchestra.store.replication.membership import REFUSALS, MemberNotFound, NotALearner
from orchestra.store.replication.network.messages import Ask, PeerMessage

# A member that says it does not lead is asked again after this fraction of the resend interval.
_NOT_LEADER_FRACTION = 5


class LeaderClient:
    """Sends requests to the leader, and again to a new one, until one answers or the timeout is over.

    A leader does each request once, however often it arrives (`LeaderService`). A new leader may get a
    request that the earlier one has done.
    """

    def __init__(
        self,
        own: int,
        first_id: int,
        answer: Callable[[pb.Ask], Awaitable[pb.Answer]],
        renew: Callable[[int], Awaitable[int]],
        send: Callable[[Sequence[PeerMessage]], None],
        timeout_seconds: float,
        resend_seconds: float,
    ) -> None:
        """Creates the client.

        While this member leads, requests are served locally: `renew` renews a lease, and `answer` answers the
        others.
        """
        self._own = own
        self._next_id = first_id
        self._answer = answer
        self._renew = renew
        self._send = send
        self._timeout_seconds = timeout_seconds
        self._resend_seconds = resend_seconds
        self._leader = 0
        # By request id. With a future goes a refusal that is not taken for the answer.
        self._waiting: dict[int, tuple[asyncio.Future[pb.Answer | None], str]] = {}
        self._closed: str | None = None

    async def keep_alive(self, lease: int) -> int:
        """Renews a lease; its time to live in seconds. Raises: LeaseNotFound, StoreUnavailable."""
        if self._leader == self._own:
            # Renewals are frequent, and this one needs no message.
            try:
                return await self._renew(lease)
            except (NotLeader, NotProposed):
                pass
        return (await self.ask(pb.Ask(keep_alive=lease))).number

    async def ask(self, request: pb.Ask) -> pb.Answer:
        """The leader's answer. Raises: its refusal (MembershipRefused, LeaseNotFound), StoreUnavailable."""
        self._next_id += 1
        request.id = self._next_id
        try:
            async with asyncio.timeout(self._timeout_seconds):
                return await self._ask(request)
        except TimeoutError:
            raise StoreUnavailable(
                "the request may or may not have been applied: no majority of masters answers. Check "
                "`orchestra cluster-info`, then retry"
            ) from None

    async def _ask(self, request: pb.Ask) -> pb.Answer:
        sent = first_leader = 0
        while True:
            if self._closed is not None:
                raise StoreUnavailable(self._closed)
            if first_leader and self._leader not in (0, first_leader) and _has_moved(request, self._leader):
                return pb.Answer(id=request.id)
            first_leader = first_leader or self._leader
            answer: pb.Answer | None
            if self._leader == self._own:
                answer = await self._answer(request)
            else:
                if self._leader:
                    self._send((Ask(self._own, self._leader, request),))
                answer = await self._wait(request.id, self._resend_seconds)
            sent += bool(self._leader)
            if answer is not None and answer.refusal == NotLeader.__name__:
                # It has lost its leadership, or has just won it and has not applied the whole log yet.
                seconds = self._resend_seconds / _NOT_LEADER_FRACTION
                answer = await self._wait(request.id, seconds, ignored=NotLeader.__name__)
            if answer is not None:
                return _checked(request, answer, sent)

    async def _wait(self, id_: int, seconds: float, ignored: str = "") -> pb.Answer | None:
        """The next answer, but for an ignored refusal; None after a change of leader or the timeout."""
        waiting: asyncio.Future[pb.Answer | None] = asyncio.get_running_loop().create_future()
        self._waiting[id_] = waiting, ignored
        try:
            async with asyncio.timeout(seconds):
                return await waiting
        except TimeoutError:
            return None
        finally:
            del self._waiting[id_]

    def answered(self, answer: pb.Answer) -> None:
        """Takes an answer from the leader."""
        waiting, ignored = self._waiting.get(answer.id, (None, ""))
        if waiting is not None and not waiting.done() and (not ignored or answer.refusal != ignored):
            waiting.set_result(answer)

    def leader_is(self, leader: int) -> None:
        """Sets the leader, 0 for none, and sends all waiting requests again."""
        self._leader = leader
        for waiting, _ in self._waiting.values():
            if not waiting.done():
                waiting.set_result(None)

    def fail(self, reason: str) -> None:
        """Fails all requests, and every later one."""
        self._closed = self._closed or reason
        self.leader_is(0)


def _has_moved(request: pb.Ask, leader: int) -> bool:
    """Whether this leader is what the request asks for."""
    return request.WhichOneof("question") == "move_leader" and request.move_leader in (0, leader)


def _checked(request: pb.Ask, answer: pb.Answer, sent: int) -> pb.Answer:
    """The answer. Raises: its refusal, unless that means that an earlier copy of the request was done."""
    refusal = answer.refusal
    if not refusal:
        return answer
    if sent > 1 and (request.WhichOneof("question"), refusal) in (
        ("member_remove", MemberNotFound.__name__),
        ("member_promote", NotALearner.__name__),
    ):
        return answer
    if refusal == LeaseNotFound.__name__:
        raise LeaseNotFound(request.keep_alive or request.remaining)
    if refusal == NoSpace.__name__:
        raise NoSpace(answer.message)
    raise REFUSALS.get(refusal, StoreUnavailable)(answer.message)
