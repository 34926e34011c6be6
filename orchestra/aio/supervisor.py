"""Runs named background tasks, and logs, counts and restarts those that crash.

Masters (control plane servers) and agents (the nodes' daemons, like the kubelet) run their long-lived tasks,
such as controllers, under a `Supervisor`. In log lines and in the name `ActorStatus`, "actor" just means a
supervised task.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from types import TracebackType
from typing import Self

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger

log = get_logger("supervisor")

# The first and the longest delay before a crashed task is restarted.
RESTART_INITIAL_MS = 100
RESTART_LIMIT_MS = 30_000
# If a task has run for longer than this before it crashes, the delay starts again at RESTART_INITIAL_MS.
HEALTHY_SECONDS = 60.0
# How long `Supervisor.stop` waits for each cancelled task to end.
STOP_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class ActorStatus:
    """The state of a supervised task."""

    name: str
    # Also true while the task waits for its restart.
    running: bool
    # How often the task has crashed.
    restarts: int
    # The type and message of the last crash, or "".
    last_error: str
    # How many work items or messages wait for the task, or 0 if it has no queue.
    queue_length: int


class SupervisedFailure(OrchestraError):
    """A task that was started with `restart=False` has crashed. Its exception is the `__cause__`."""


class _Child:
    """One supervised task, with the arguments of `Supervisor.start` and the values for `ActorStatus`."""

    def __init__(
        self,
        name: str,
        run: Callable[[], Awaitable[None]],
        restart: bool,
        queue_length: Callable[[], int] | None,
    ) -> None:
        self.name = name
        self.run = run
        self.restart = restart
        self.queue_length = queue_length
        self.running = False
        self.restarts = 0
        self.last_error = ""
        self.forget_when_done = False
        self.task: asyncio.Task[None] | None = None

    def status(self) -> ActorStatus:
        length = self.queue_length() if self.queue_length else 0
        return ActorStatus(self.name, self.running, self.restarts, self.last_error, length)


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    """Retrieves a finished task's CancelledError, to break a reference cycle.

    A task keeps that exception until it is retrieved, and the exception's traceback refers back to the task.
    """
    with contextlib.suppress(asyncio.CancelledError):
        task.exception()


class Supervisor:
    """Runs named tasks. One that crashes is restarted with back-off (100 ms to 30 s); the others continue.

    A task started with `restart=False` is essential: its crash makes `wait_for_failure()` raise.
    `rng` is the source of the back-off's jitter.
    """

    def __init__(self, name: str, *, rng: random.Random | None = None) -> None:
        self._name = name
        self._rng = rng
        self._children: dict[str, _Child] = {}
        self._failure: asyncio.Future[None] | None = None
        self._stopping = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()

    def start(
        self,
        name: str,
        run: Callable[[], Awaitable[None]],
        *,
        restart: bool = True,
        queue_length: Callable[[], int] | None = None,
    ) -> None:
        """Starts a task that awaits `run()`, and calls it again after each crash if `restart` is true.

        The task ends when `run()` returns or is cancelled. `status()` calls `queue_length` to get the number
        of work items that wait for the task.
        """
        if self._stopping:
            raise OrchestraError(f"{self._name} is stopping: {name} cannot be started")
        if name in self._children and self._children[name].running:
            raise OrchestraError(f"{self._name} already runs {name}")
        child = _Child(name, run, restart, queue_length)
        child.running = True
        self._children[name] = child
        child.task = asyncio.get_running_loop().create_task(
            self._run_with_restarts(child), name=f"{self._name}/{name}"
        )

    async def _run_with_restarts(self, child: _Child) -> None:
        loop = asyncio.get_running_loop()
        backoff = Backoff(RESTART_INITIAL_MS, RESTART_LIMIT_MS, rng=self._rng)
        while True:
            began = loop.time()
            try:
                await child.run()
            except (Exception, asyncio.CancelledError) as error:
                task = asyncio.current_task()
                if isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling():
                    child.running = False
                    raise
                # A CancelledError is a crash too if nobody has cancelled this task. That happens when the
                # task awaits a future that is cancelled.
                child.last_error = f"{type(error).__name__}: {error}"
                child.restarts += 1
                if not child.restart:
                    child.running = False
                    self._fail(child, error)
                    return
                if loop.time() - began > HEALTHY_SECONDS:
                    backoff.reset()
                wait_ms = backoff.next_ms()
                log.error(
                    "crashed, will be restarted",
                    error,
                    actor=child.name,
                    restarts=child.restarts,
                    wait_ms=wait_ms,
                )
                await asyncio.sleep(wait_ms / 1000)
            else:
                child.running = False
                if child.forget_when_done:
                    self._children.pop(child.name, None)
                return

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
        """Waits for the crash of a task started with restart=False.

        Raises: SupervisedFailure, with the cause chained.
        """
        await asyncio.shield(self._failed_future())

    def forget(self, name: str) -> None:
        """Drops a short-lived task from status() once it has ended."""
        child = self._children.pop(name, None)
        if child is not None and child.running:
            child.forget_when_done = True
            self._children[name] = child

    def cancel(self, name: str) -> None:
        """Cancels one task, and drops it from status() once it has ended."""
        task = self._children[name].task
        if task is not None:
            task.cancel()
            task.add_done_callback(lambda _: self._children.pop(name, None))
            task.add_done_callback(_drop_cancellation)

    def status(self) -> list[ActorStatus]:
        """Returns the state of every task, in the order in which they were started."""
        return [child.status() for child in self._children.values()]

    async def stop(self) -> None:
        """Cancels every task, newest first, and waits for them to end.

        If it is itself cancelled, it stops the remaining tasks before it raises CancelledError.
        A task that does not end within STOP_SECONDS of its cancellation is logged and left running.
        """
        self._stopping = True
        cancelled: asyncio.CancelledError | None = None
        for child in reversed(list(self._children.values())):
            if child.task is None or child.task.done():
                continue
            child.task.cancel()
            try:
                done, _ = await asyncio.wait([child.task], timeout=STOP_SECONDS)
            except asyncio.CancelledError as cancellation:
                cancelled = cancellation
                done, _ = await asyncio.wait([child.task], timeout=STOP_SECONDS)
            if not done:
                log.error("did not stop when cancelled", actor=child.name, seconds=STOP_SECONDS)
            elif child.task.cancelled():
                _drop_cancellation(child.task)
            elif (error := child.task.exception()) is not None:
                log.error("crashed while stopping", error, actor=child.name)
        if cancelled is not None:
            raise cancelled
