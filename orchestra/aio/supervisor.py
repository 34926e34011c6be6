"""The supervision tree: runs actors, and logs, counts and restarts each crashed actor.

A supervisor that an actor enters with `async with` becomes a branch below that actor. So the status of a
process's root supervisor has all its actors, and stopping or restarting an actor ends those below it.

An actor is *exhausted* once it has crashed RESTART_INTENSITY times without recovering. It is still restarted,
but if it is *vital*, each further crash also asks for an `Escalation`.
"""

import asyncio
import contextlib
import itertools
import random
import weakref
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sized
from contextvars import ContextVar
from dataclasses import dataclass
from types import TracebackType
from typing import Final, NoReturn, Self

from orchestra.aio.actor import Actor, OnDemand, Runnable, run_of
from orchestra.aio.backoff import Backoff
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger

log = get_logger("supervisor")

# The first and the longest delay before a crashed actor is restarted.
RESTART_INITIAL_MS = 100
RESTART_LIMIT_MS = 30_000
# An actor that has run for this long has recovered from its earlier crashes.
HEALTHY_SECONDS = 60.0
# An actor keeps crashing if it has crashed this often without recovering.
CRASH_LOOP_COUNT: Final = 3
# With the back-off, this many crashes take about ten seconds if each comes at once.
RESTART_INTENSITY: Final = 8
ESCALATION_PAUSE_SECONDS: Final = 3600.0
# How long `Supervisor.stop` waits for each cancelled actor to end.
STOP_SECONDS = 10.0
_ERROR_CHARACTERS_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class ActorStatus:
    name: str
    # The names of the actors above it, from the root down.
    ancestors: tuple[str, ...]
    # False only if an essential actor has crashed.
    running: bool
    # It starts on demand, and has not been needed yet.
    dormant: bool
    restarts: int
    keeps_crashing: bool
    # The type and message of the last crash, or "".
    last_error: str
    # The depth of its mailbox.
    queue_length: int
    is_vital: bool = False
    is_exhausted: bool = False


class SupervisedFailure(OrchestraError):
    """An essential actor has crashed. Its exception is the `__cause__`."""


class Escalated(OrchestraError):
    """A vital actor keeps crashing, and its tree must be replaced."""


class Escalation:
    """Asks a tree's owner to replace it. `last_at` is the event loop's time of the last escalation.

    A restart keeps an actor's object, and so any corrupt state. A new tree has none, but it cannot cure a
    defect or a poisoned object. So the owner is asked at most once an hour.
    """

    def __init__(self, last_at: float | None = None) -> None:
        self._last_at = last_at
        self._requested = asyncio.Event()
        # The last escalation's actor and error, or "".
        self.why = ""

    def request(self, why: str) -> None:
        """Makes `wait` raise, unless the last escalation was too recent."""
        now = asyncio.get_running_loop().time()
        if self._last_at is None or now - self._last_at >= ESCALATION_PAUSE_SECONDS:
            self._last_at = now
            self.why = why
            self._requested.set()

    async def wait(self, is_possible: Callable[[], Awaitable[bool]] | None = None) -> NoReturn:
        """Raises Escalated, once for each granted request. One that is not possible now does not count."""
        while True:
            await self._requested.wait()
            self._requested.clear()
            if is_possible is None or await is_possible():
                raise Escalated(self.why)
            self._last_at = None
            self.why = ""


class _Child:
    """An actor's place in the tree."""

    def __init__(
        self, name: str, actor: Runnable | OnDemand[Runnable], restart: bool, mailbox: Sized | None
    ) -> None:
        self.name = name
        self.actor = actor
        self.restart = restart
        self.mailbox = mailbox
        self.running = True
        self.is_cancelled = False
        self.restarts = 0
        self.last_error = ""
        # The crashes since it last ran for HEALTHY_SECONDS.
        self.recent_crashes = 0
        # The event loop's time at which the current run began, or None between two runs.
        self.began: float | None = None
        self.branches: list[Supervisor] = []
        self.on_crash: Callable[[], None] | None = None
        self.escalation: Escalation | None = None
        self.is_vital = False
        self.task: asyncio.Task[None] | None = None

    async def run(self) -> None:
        actor = self.actor
        if isinstance(actor, OnDemand):
            await actor.needed.wait()
            actor = await actor.get()
        self.began = asyncio.get_running_loop().time()
        await run_of(actor)()

    def has_recovered(self) -> bool:
        return self.began is not None and asyncio.get_running_loop().time() - self.began > HEALTHY_SECONDS

    def record_crash(self, error: BaseException) -> None:
        self.recent_crashes = 1 if self.has_recovered() else self.recent_crashes + 1
        self.began = None
        self.restarts += 1
        self.last_error = f"{type(error).__name__}: {error}"[:_ERROR_CHARACTERS_MAX]
        if self.on_crash is not None:
            self.on_crash()
        if self.is_vital and self.is_exhausted() and self.escalation is not None:
            self.escalation.request(f"{self.name} keeps crashing: {self.last_error}")

    def is_exhausted(self) -> bool:
        return self.recent_crashes >= RESTART_INTENSITY and not self.has_recovered()

    def status(self, name: str, ancestors: tuple[str, ...]) -> ActorStatus:
        actor = self.actor.actor if isinstance(self.actor, OnDemand) else self.actor
        mailbox = actor.mailbox if isinstance(actor, Actor) else self.mailbox
        return ActorStatus(
            name=name,
            ancestors=ancestors,
            running=self.running,
            dormant=isinstance(self.actor, OnDemand) and not self.actor.needed.is_set(),
            restarts=self.restarts,
            keeps_crashing=self.recent_crashes >= CRASH_LOOP_COUNT and not self.has_recovered(),
            last_error=self.last_error,
            queue_length=0 if mailbox is None else len(mailbox),
            is_vital=self.is_vital,
            is_exhausted=self.is_exhausted(),
        )


# The actor on whose behalf a task runs. The reference is weak, because tasks and callbacks that inherit the
# context may outlive the actor.
_CURRENT: Final[ContextVar[weakref.ref[_Child] | None]] = ContextVar("actor", default=None)


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    """Retrieves a finished task's CancelledError, to break a reference cycle.

    A task keeps that exception until it is retrieved, and the exception's traceback refers back to the task.
    """
    with contextlib.suppress(asyncio.CancelledError):
        task.exception()


class Supervisor:
    """Runs named actors. One that crashes is restarted with back-off, and the others continue.

    `rng` is the source of the back-off's jitter. A supervisor that is one of thousands, such as a session's,
    names a `parent`: its actors appear among the parent's only once one of them has crashed. `on_crash` is
    called after each crash of an actor, also in a branch. A branch inherits `escalation` too, unless it has
    its own.
    """

    def __init__(
        self,
        name: str,
        *,
        rng: random.Random | None = None,
        parent: "Supervisor | None" = None,
        on_crash: Callable[[], None] | None = None,
        escalation: Escalation | None = None,
    ) -> None:
        self._on_crash = on_crash
        self._escalation = escalation
        # Whether this is the branch of a vital actor, whose actors are then all vital.
        self._is_vital = False
        self._name = name
        self._rng = rng
        self._parent = parent
        self._children: dict[str, _Child] = {}
        # An ordered set.
        self._adopted: dict[Supervisor, None] = {}
        self._owner: weakref.ref[_Child] | None = None
        self._failure: asyncio.Future[None] | None = None
        self._stopping = False

    async def __aenter__(self) -> Self:
        if self._parent is None:
            self._owner = _CURRENT.get()
            if owner := self._living_owner():
                owner.branches.append(self)
                self._on_crash = self._on_crash or owner.on_crash
                self._is_vital = owner.is_vital and self._escalation is None
                self._escalation = self._escalation or owner.escalation
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self.stop()
        finally:
            if owner := self._living_owner():
                owner.branches.remove(self)

    def _living_owner(self) -> _Child | None:
        return None if self._owner is None else self._owner()

    def start(
        self,
        name: str,
        actor: Runnable | OnDemand[Runnable],
        *,
        restart: bool = True,
        vital: bool = False,
        mailbox: Sized | None = None,
    ) -> None:
        """Starts an actor, which leaves the tree when it returns or is cancelled.

        With `restart=False` it is essential: its crash makes `wait_for_failure` raise. `mailbox` is the queue
        that a coroutine function works on.
        """
        if self._stopping:
            raise OrchestraError(f"{self._name} is stopping: {name} cannot be started")
        if self.runs(name):
            raise OrchestraError(f"{self._name} already runs {name}")
        child = self._children[name] = _Child(name, actor, restart, mailbox)
        child.on_crash = self._on_crash
        child.escalation = self._escalation
        child.is_vital = vital or self._is_vital
        child.task = asyncio.get_running_loop().create_task(
            self._run_with_restarts(child), name=f"{self._name}/{name}"
        )

    def adopt(self, branch: "Supervisor") -> None:
        """Lists another supervisor's actors in this one's status. Its owner still starts and stops it."""
        self._adopted[branch] = None

    def runs(self, name: str) -> bool:
        """Whether an actor of this name runs, is dormant, or waits for its restart."""
        return name in self._children and self._children[name].running

    async def _run_with_restarts(self, child: _Child) -> None:
        _CURRENT.set(weakref.ref(child))
        backoff = Backoff(RESTART_INITIAL_MS, RESTART_LIMIT_MS, rng=self._rng)
        while True:
            try:
                await child.run()
            except (Exception, asyncio.CancelledError) as error:
                task = asyncio.current_task()
                assert task is not None
                if isinstance(error, asyncio.CancelledError) and task.cancelling():
                    self._remove(child)
                    raise
                if child.is_cancelled:
                    log.error("crashed while stopping", error, actor=child.name)
                    self._remove(child)
                    return
                # Before Python 3.13, a failed TaskGroup can leave its task marked as cancelled. The next
                # run's first timeout would then pass for a cancellation, and end the actor permanently.
                while task.cancelling():
                    task.uncancel()
                # A CancelledError is a crash too if nobody has cancelled this task. That happens when the
                # task awaits a future that is cancelled.
                child.record_crash(error)
                if self._parent is not None and not self._stopping:
                    self._parent.adopt(self)
                if not child.restart:
                    child.running = False
                    self._fail(child, error)
                    return
                if child.recent_crashes == 1:
                    backoff.reset()
                wait_ms = backoff.next_ms()
                log.error(
                    "crashed, will be restarted",
                    error,
                    actor=child.name,
                    restarts=child.restarts,
                    wait_ms=wait_ms,
                )
            else:
                self._remove(child)
                return
            await asyncio.sleep(wait_ms / 1000)

    def _remove(self, child: _Child) -> None:
        if self._children.get(child.name) is child:
            del self._children[child.name]

    def _fail(self, child: _Child, error: BaseException) -> None:
        log.error("an essential task has crashed", error, actor=child.name)
        failure = SupervisedFailure(f"{child.name} has failed: {error}")
        failure.__cause__ = error
        waiter = self._failed_future()
        if not waiter.done():
            waiter.set_exception(failure)
            # Marks the exception as retrieved, because `wait_for_failure()` may never be called.
            waiter.exception()

    def _failed_future(self) -> asyncio.Future[None]:
        if self._failure is None:
            self._failure = asyncio.get_running_loop().create_future()
        return self._failure

    async def wait_for_failure(self) -> None:
        """Waits until an essential actor crashes, and so forever if there is none.

        Raises: SupervisedFailure.
        """
        await asyncio.shield(self._failed_future())

    def cancel(self, name: str) -> None:
        """Cancels an actor, unless it has ended already."""
        child = self._children.get(name)
        if child is not None and child.task is not None:
            child.is_cancelled = True
            child.task.cancel()
            child.task.add_done_callback(lambda _: self._remove(child))
            child.task.add_done_callback(_drop_cancellation)

    def status(self) -> list[ActorStatus]:
        """Returns the tree below this supervisor: each actor in the order of starting, then its branches."""
        return list(self._walk(()))

    def _walk(self, ancestors: tuple[str, ...], prefix: str = "") -> Iterator[ActorStatus]:
        for child in self._children.values():
            yield child.status(prefix + child.name, ancestors)
            for branch in child.branches:
                yield from branch._walk((*ancestors, prefix + child.name))
        for branch in self._adopted:
            yield from branch._walk(ancestors, f"{branch._name}/")

    async def stop(self) -> None:
        """Cancels every actor, newest first, and waits for them to end.

        It drops them too, since they usually refer back to this supervisor's owner.
        If it is itself cancelled, it stops the remaining actors before it raises CancelledError.
        An actor that does not end within STOP_SECONDS of its cancellation is logged and left running.
        """
        self._stopping = True
        if self._parent is not None:
            self._parent._adopted.pop(self, None)
        cancelled: asyncio.CancelledError | None = None
        for child in reversed(list(self._children.values())):
            if child.task is None or child.task.done():
                self._remove(child)
                continue
            child.is_cancelled = True
            child.task.cancel()
            try:
                done, _ = await asyncio.wait([child.task], timeout=STOP_SECONDS)
            except asyncio.CancelledError as cancellation:
                cancelled = cancellation
                done, _ = await asyncio.wait([child.task], timeout=STOP_SECONDS)
            if not done:
                log.error("did not stop when cancelled", actor=child.name, seconds=STOP_SECONDS)
                continue
            self._remove(child)
            _drop_cancellation(child.task)
        if cancelled is not None:
            raise cancelled


class Branch(Actor):
    """An actor that only supervises others. Actors added before `run` start with it, in order."""

    def __init__(self, name: str, actors: Mapping[str, Runnable | OnDemand[Runnable]] | None = None) -> None:
        self._branch_name = name
        self._waiting = dict(actors or {})
        self._vital_names: set[str] = set()
        self._supervisor: Supervisor | None = None
        self._serials = itertools.count()

    def start(self, name: str, actor: Runnable | OnDemand[Runnable], *, vital: bool = False) -> None:
        """Adds an actor, which leaves the branch when it returns."""
        if vital:
            self._vital_names.add(name)
        if self._supervisor is None:
            self._waiting[name] = actor
        else:
            self._supervisor.start(name, actor, vital=vital)

    def start_numbered(self, kind: str, actor: Runnable) -> None:
        """Adds an actor whose name is `kind` with a serial number."""
        self.start(f"{kind}/{next(self._serials)}", actor)

    async def run(self) -> None:
        async with Supervisor(self._branch_name) as supervisor:
            self._supervisor = supervisor
            try:
                while self._waiting:
                    name = next(iter(self._waiting))
                    supervisor.start(name, self._waiting.pop(name), vital=name in self._vital_names)
                await supervisor.wait_for_failure()
            finally:
                self._supervisor = None
                self._waiting = {name: child.actor for name, child in supervisor._children.items()}
