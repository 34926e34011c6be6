"""Makes the Raft leader's master the one that runs the scheduler and the controllers.

A master joins the election by awaiting `MemberElection.won`. From then on, it writes its name to LEADER_KEY
whenever its member becomes the Raft leader. All writes of that master's controllers have the guard that the
key still has the revision of that write. So the store refuses them as soon as the next leader has written its
own name.

A master's "term" (`MemberTerm`) is the period from that write until the master loses the Raft leadership or
the key changes. It lies within one Raft term.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Protocol

from orchestra.aio.backoff import Backoff
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY, Leader, LeaderTerm, decode_leader, encode_leader
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    KeyValue,
    Put,
    Range,
    Txn,
    TxnResult,
)

_RETRY_MS = 50
_RETRY_MS_MAX = 1000

log = get_logger("cluster.election")


class ElectionMember(Protocol):
    """The part of a `Member` that the election needs."""

    @property
    def machine(self) -> KvStateMachine:
        """The key-value state machine, with the entries that this member has applied."""
        ...

    @property
    def leading_term(self) -> int:
        """The Raft term if this member is the leader and has applied all earlier terms' entries; else 0."""
        ...

    @property
    def leader_name(self) -> str:
        """The name of the Raft leader, "" if there is none or it is not known."""
        ...

    @property
    def name(self) -> str: ...

    @property
    def api_address(self) -> str:
        """The address at which this member's master serves its API."""
        ...

    async def propose_once(self, command: bytes) -> CommandResult:
        """Proposes an encoded command, but does not resend it to a new leader. Raises: StoreUnavailable."""
        ...


class MemberTerm:
    """Implements LeaderTerm: the period in which this master is the elected one."""

    def __init__(self, raft_term: int, revision: int) -> None:
        # The Raft term in which this master was elected.
        self.raft_term = raft_term
        # The store's revision at which this master wrote LEADER_KEY.
        self.revision = revision
        self._over = asyncio.Event()

    @property
    def guards(self) -> Sequence[Compare]:
        """Preconditions for a transaction. They hold until LEADER_KEY is changed."""
        return (Compare(LEADER_KEY, CompareTarget.MOD, CompareResult.EQUAL, self.revision),)

    async def over(self) -> None:
        """Returns when this member has stopped leading, or LEADER_KEY has changed."""
        await self._over.wait()

    def end(self) -> None:
        self._over.set()


class MemberElection:
    """Implements LeaderElection. The member calls `update` after each change of its role or its store."""

    def __init__(
        self,
        member: ElectionMember,
        supervise: Callable[[asyncio.Task[None]], None],
        rng: random.Random | None = None,
    ) -> None:
        """Creates the election.

        `supervise` is called with the election's background task, so that the member learns if the task
        crashes.
        """
        self._rng = rng
        self._member = member
        self._supervise = supervise
        # This master's term while it is elected, and otherwise None.
        self._term: MemberTerm | None = None
        # LEADER_KEY as it was at the last `update`, and the master that it names.
        self._key: KeyValue | None = None
        self._master_in_key: Leader | None = None
        # That master if it is also the current Raft leader, and otherwise None.
        self._leader: Leader | None = None
        # `notify` completes this future and replaces it.
        self._changes: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        # Runs `_campaign`, from the first call of `won` on.
        self._task: asyncio.Task[None] | None = None
        # The reason that was passed to `fail` or `close`; None before that.
        self._closed_reason: str | None = None

    @property
    def leader(self) -> Leader | None:
        """The current leader, which may be this master, or None if it is unknown."""
        return self._leader

    async def won(self) -> LeaderTerm:
        """Waits until this member leads and has written LEADER_KEY.

        Set `Member.api_address` first, because it is stored in the key. Raises: StoreUnavailable when the
        store has closed.
        """
        if self._task is None and self._closed_reason is None:
            self._task = asyncio.create_task(self._campaign(), name="election")
            self._supervise(self._task)
        while self._term is None:
            await self._wait_for_change()
        return self._term

    async def changed(self) -> None:
        """Waits until `leader` changes. Raises: StoreUnavailable."""
        before = self._leader
        while self._leader == before:
            await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        if self._closed_reason is not None:
            raise StoreUnavailable(self._closed_reason)
        await asyncio.shield(self._changes)

    def update(self) -> None:
        """Recomputes `leader`. Ends this master's term if it has stopped leading or LEADER_KEY changed."""
        member = self._member
        kvs = member.machine.range(Range(LEADER_KEY)).kvs
        key = kvs[0] if kvs else None
        term = self._term
        if term is not None and (
            term.raft_term != member.leading_term or key is None or key.mod_revision != term.revision
        ):
            term.end()
            self._term = None
            self.notify()
        if key is not self._key:
            self._master_in_key = decode_leader(key.value) if key is not None else None
        named = self._master_in_key
        leader = named if named is not None and named.name == member.leader_name else None
        if leader != self._leader or key is not self._key:
            self._leader = leader
            self._key = key
            self.notify()

    def notify(self) -> None:
        """Wakes `won`, `changed` and `_campaign`, so that they check their conditions again."""
        changes, self._changes = self._changes, asyncio.get_running_loop().create_future()
        changes.set_result(None)

    async def _campaign(self) -> None:
        """Writes LEADER_KEY whenever this member is the Raft leader but its master is not elected yet."""
        backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX, rng=self._rng)
        while self._closed_reason is None:
            raft_term = self._member.leading_term
            if not raft_term or self._term is not None:
                await asyncio.shield(self._changes)
                continue
            try:
                await self._write_leader_key(raft_term)
                backoff.reset()
            except StoreUnavailable as error:
                log.debug("could not write the leader's key", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)

    async def _write_leader_key(self, raft_term: int) -> None:
        """Writes LEADER_KEY, and begins this master's term if that succeeds. Raises: StoreUnavailable."""
        member = self._member
        before = member.machine.range(Range(LEADER_KEY)).kvs
        # If this proposal is delayed, it must not overwrite what a later leader has written.
        unchanged = Compare(
            LEADER_KEY, CompareTarget.MOD, CompareResult.EQUAL, before[0].mod_revision if before else 0
        )
        put = Put(LEADER_KEY, encode_leader(Leader(member.name, member.api_address), raft_term))
        result = await member.propose_once(encode(Txn(compare=(unchanged,), success=(put,))))
        assert isinstance(result, TxnResult)
        if result.succeeded and member.leading_term == raft_term:
            self._term = MemberTerm(raft_term, result.revision)
            log.info("elected leader", term=raft_term)
            self.notify()
            # The key may have changed since.
            self.update()

    def fail(self, reason: str) -> None:
        """Permanently leaves the election, and ends any term. `won` and `changed` raise StoreUnavailable."""
        if self._closed_reason is not None:
            return
        self._closed_reason = reason
        if self._term is not None:
            self._term.end()
            self._term = None
        self._leader = None
        self.notify()

    async def close(self, reason: str) -> None:
        """Does the same as `fail`, and also stops the background task."""
        self.fail(reason)
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
