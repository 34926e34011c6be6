"""Sends the requests that only the Raft leader can answer: about leases, membership and leadership transfer.

In the `pb.Answer`, `refusal` is empty on success, and otherwise the class name of the error.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.mvcc.errors import LeaseNotFound
from orchestra.store.raft.errors import NotLeader
from orchestra.store.replication.membership import REFUSALS, MemberNotFound, NotALearner
from orchestra.store.replication.network.messages import LeaderRequest, PeerMessage

# The wait before a resend after a NotLeader refusal is `resend_seconds` divided by this number.
_NOT_LEADER_RESEND_DIVISOR = 5


class LeaderClient:
    """Sends a request to the leader, and resends it until a leader answers or the request times out.

    A leader executes each request only once, however often it receives it. But after a change of leader, the
    new one may get a request that the previous one has already executed.
    """

    def __init__(
        self,
        own_id: int,
        first_request_id: int,
        answer: Callable[[pb.Ask], Awaitable[pb.Answer]],
        renew: Callable[[int], Awaitable[int]],
        send: Callable[[Sequence[PeerMessage]], None],
        timeout_seconds: float,
        resend_seconds: float,
    ) -> None:
        """Creates the client.

        `own_id` is this member's id. Request ids count up from `first_request_id`, a random number. While
        this member leads, requests are served locally: `renew` renews a lease, and `answer` answers the rest.
        """
        self._own_id = own_id
        self._next_id = first_request_id
        self._answer = answer
        self._renew = renew
        self._send = send
        self._timeout_seconds = timeout_seconds
        self._resend_seconds = resend_seconds
        # The id of the leader, or 0 if there is none.
        self._leader = 0
        # By request id: the future for the next answer, and the class name of a refusal to skip, or "". The
        # future gets None if the request has to be sent again at once.
        self._waiting: dict[int, tuple[asyncio.Future[pb.Answer | None], str]] = {}
        # Why this client fails all requests; None while it works.
        self._closed_reason: str | None = None

    async def keep_alive(self, lease: int) -> int:
        """Renews a lease, and returns its TTL in seconds. Raises: LeaseNotFound, StoreUnavailable."""
        if self._leader == self._own_id:
            # Renewals are frequent, so the leader executes them directly, without building a message.
            try:
                return await self._renew(lease)
            except (NotLeader, NotProposed):
                # This member may have lost its leadership. Both errors are safe to retry, which `ask` does.
                pass
        answer = await self.ask(pb.Ask(keep_alive=lease))
        return answer.number  # The lease's remaining seconds.

    async def ask(self, request: pb.Ask) -> pb.Answer:
        """Returns the leader's answer.

        Raises: MembershipRefused, LeaseNotFound, NoSpace, StoreUnavailable.
        """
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
        attempts = 0
        # The leader that this request was first sent to, or 0 before that.
        first_leader = 0
        while True:
            if self._closed_reason is not None:
                raise StoreUnavailable(self._closed_reason)
            has_new_leader = first_leader and self._leader not in (0, first_leader)
            if has_new_leader and _is_completed_transfer(request, self._leader):
                return pb.Answer(id=request.id)
            first_leader = first_leader or self._leader
            answer: pb.Answer | None
            if self._leader == self._own_id:
                answer = await self._answer(request)
            else:
                if self._leader:
                    self._send((LeaderRequest(frm=self._own_id, to=self._leader, question=request),))
                answer = await self._wait(request.id, self._resend_seconds)
            if self._leader:
                attempts += 1
            if answer is not None and answer.refusal == NotLeader.__name__:
                # The receiver has lost its leadership, or has just won it and not applied the whole log yet.
                seconds = self._resend_seconds / _NOT_LEADER_RESEND_DIVISOR
                answer = await self._wait(request.id, seconds, ignored=NotLeader.__name__)
            if answer is not None:
                return _answer_or_raise(request, answer, attempts)

    async def _wait(self, id_: int, seconds: float, ignored: str = "") -> pb.Answer | None:
        """Returns the next answer to a request, or None on a timeout or a change of leader.

        If `ignored` is the class name of an error, answers with that refusal are skipped.
        """
        waiting: asyncio.Future[pb.Answer | None] = asyncio.get_running_loop().create_future()
        self._waiting[id_] = waiting, ignored
        try:
            async with asyncio.timeout(seconds):
                return await waiting
        except TimeoutError:
            return None
        finally:
            del self._waiting[id_]

    def handle_response(self, answer: pb.Answer) -> None:
        """Passes an answer from the leader to the request that waits for it."""
        waiting, ignored = self._waiting.get(answer.id, (None, ""))
        if waiting is not None and not waiting.done() and (not ignored or answer.refusal != ignored):
            waiting.set_result(answer)

    def set_leader(self, leader: int) -> None:
        """Sets the leader, 0 for none, and sends all waiting requests again."""
        self._leader = leader
        for waiting, _ in self._waiting.values():
            if not waiting.done():
                waiting.set_result(None)

    def fail(self, reason: str) -> None:
        """Fails all waiting requests, and every later one."""
        self._closed_reason = self._closed_reason or reason
        self.set_leader(0)


def _is_completed_transfer(request: pb.Ask, leader: int) -> bool:
    """Returns whether `request` is for a leadership transfer that the new `leader` fulfills."""
    # A `move_leader` of 0 leaves the choice of the successor to the leader.
    return request.WhichOneof("question") == "move_leader" and request.move_leader in (0, leader)


def _answer_or_raise(request: pb.Ask, answer: pb.Answer, attempts: int) -> pb.Answer:
    """Returns the answer, or raises the error that it names.

    A refusal counts as success if it only shows that an earlier attempt of the request has been executed.
    """
    refusal = answer.refusal
    if not refusal:
        return answer
    if attempts > 1 and (request.WhichOneof("question"), refusal) in (
        ("member_remove", MemberNotFound.__name__),
        ("member_promote", NotALearner.__name__),
    ):
        return answer
    if refusal == LeaseNotFound.__name__:
        raise LeaseNotFound(request.keep_alive or request.remaining)
    if refusal == NoSpace.__name__:
        raise NoSpace(answer.message)
    raise REFUSALS.get(refusal, StoreUnavailable)(answer.message)
