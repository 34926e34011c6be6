"""Leader election among masters that share a Raft group: the member that leads the group is elected.

It writes its name to LEADER_KEY when a caller waits in `won`. The revision of that write guards the
writes of its term, so the store refuses them as soon as the next leader has written its name.
"""

import asyncio
import json
import random
from collections.abc import Callable, Sequence
from typing import Protocol

from orchestra.aio.backoff import Backoff
from orchestra.base.log import get_logger
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY, Leader, LeaderTerm, decode_leader
from orchestra.store.mvcc.commands import encode
from orchestra.store.mvcc.machine import CommandResult, Machine
from orchestra.store.mvcc.model import Compare, KeyValue, Put, Range, Result, Target, Txn, TxnResult

_RETRY_MS = 50
_RETRY_MS_MAX = 1000

log = get_logger("cluster.election")


class Position(Protocol):
    """The part of a member that the election needs."""

    @property
    def machine(self) -> Machine: ...

    @property
    def leading_term(self) -> int:
        """The Raft term that this member leads, once it has applied all earlier entries; else 0."""
        ...

    @property
    def leader_name(self) -> str:
        """The name of the Raft leader, "" if there is none or it is not known."""
        ...

    @property
    def name(self) -> str: ...

    @property
    def api_address(self) -> str: ...

    async def propose_once(self, command: bytes) -> CommandResult:
        """Proposes a command in the current term only. Raises: StoreUnavailable."""
        ...


class MemberTerm:
    """A LeaderTerm. raft_term: the term of the Raft group in which it was won."""

    def __init__(self, raft_term: int, revision: int) -> None:
        self.raft_term = raft_term
        self.revision = revision
        self._over = asyncio.Event()

    @property
    def guards(self) -> Sequence[Compare]:
        """Hold while the leader's key is the one of this term."""
        return (Compare(LEADER_KEY, Target.MOD, Result.EQUAL, self.revision),)

    async def over(self) -> None:
        """Returns when the member has stopped leading, or another one has written the key."""
        await self._over.wait()

    def end(self) -> None:
        """Ends the term."""
        self._over.set()


class MemberElection:
    """A LeaderElection. `update` is called whenever something may have changed."""

    def __init__(
        self,
        position: Position,
        watch: Callable[[asyncio.Task[None]], None],
        rng: random.Random | None = None,
    ) -> None:
        """Creates the election. `watch` is given its background task, to notice if that fails."""
        self._rng = rng
        self._position = position
        self._watch = watch
        self._term: MemberTerm | None = None
        self._leader: Leader | None = None
        self._key: KeyValue | None = None
        # The master that the key names.
        self._named: Leader | None = None
        self._changes: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._task: asyncio.Task[None] | None = None
        self._closed: str | None = None

    @property
    def leader(self) -> Leader | None:
        """The current leader, which may be this master, or None if it is unknown."""
        return self._leader

    async def won(self) -> LeaderTerm:
        """Waits until this member leads and has written the leader's key.

        Set `Member.api_address` before: the key has it. Raises: StoreUnavailable when the store has closed.
        """
        if self._task is None and self._closed is None:
            self._task = asyncio.create_task(self._campaign(), name="election")
            self._watch(self._task)
        while self._term is None:
            await self._changed()
        return self._term

    async def changed(self) -> None:
        """Waits until `leader` changes. Raises: StoreUnavailable."""
        before = self._leader
        while self._leader == before:
            await self._changed()

    async def _changed(self) -> None:
        if self._closed is not None:
            raise StoreUnavailable(self._closed)
        await asyncio.shield(self._changes)

    def update(self) -> None:
        """Finds the leader, and ends the own term if it is over."""
        position = self._position
        kvs = position.machine.range(Range(LEADER_KEY)).kvs
        key = kvs[0] if kvs else None
        term = self._term
        if term is not None and (
            term.raft_term != position.leading_term or key is None or key.mod_revision != term.revision
        ):
            term.end()
            self._term = None
            self.notify()
        if key is not self._key:
            self._named = decode_leader(key.value) if key is not None else None
        named = self._named
        leader = named if named is not None and named.name == position.leader_name else None
        if leader != self._leader or key is not self._key:
            self._leader = leader
            self._key = key
            self.notify()

    def notify(self) -> None:
        """Called when this member begins to lead, or knows its address: wakes all waiters."""
        changes, self._changes = self._changes, asyncio.get_running_loop().create_future()
        changes.set_result(None)

    async def _campaign(self) -> None:
        """Writes the key whenever this member leads and another term is in it."""
        backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX, rng=self._rng)
        while self._closed is None:
            raft_term = self._position.leading_term
            if not raft_term or self._term is not None:
                await asyncio.shield(self._changes)
                continue
            try:
                await self._claim(raft_term)
                backoff.reset()
            except StoreUnavailable as error:
                log.debug("could not write the leader's key", why=error)
                await asyncio.sleep(backoff.next_ms() / 1000)

    async def _claim(self, raft_term: int) -> None:
        position = self._position
        before = position.machine.range(Range(LEADER_KEY)).kvs
        unchanged = Compare(LEADER_KEY, Target.MOD, Result.EQUAL, before[0].mod_revision if before else 0)
        value = {"name": position.name, "address": position.api_address, "term": raft_term}
        put = Put(LEADER_KEY, json.dumps(value, sort_keys=True).encode())
        result = await position.propose_once(encode(Txn((unchanged,), (put,))))
        assert isinstance(result, TxnResult)
        if result.succeeded and position.leading_term == raft_term:
            self._term = MemberTerm(raft_term, result.revision)
            log.info("elected leader", term=raft_term)
            self.notify()
            # The key may have changed since.
            self.update()

    def fail(self, reason: str) -> None:
        """Ends the term, and fails all waiters."""
        if self._closed is not None:
            return
        self._closed = reason
        if self._term is not None:
            self._term.end()
            self._term = None
        self._leader = None
        self.notify()

    async def close(self, reason: str) -> None:
        """As `fail`, and stops its task."""
        self.fail(reason)
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
