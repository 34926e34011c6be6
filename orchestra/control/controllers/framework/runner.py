"""Runs a controller: workers take keys from its queue, reconcile them, and retry what fails."""

import asyncio
from collections.abc import Callable, Hashable, Sized
from typing import Generic, Protocol, TypeVar

from orchestra.aio.mailbox import MailboxClosed
from orchestra.aio.time_slicing import iterate_time_sliced, yield_if_due
from orchestra.base.errors import ApiError, Conflict, InternalError, NotFound, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import Reconciler
from orchestra.control.controllers.framework.identities import author_of
from orchestra.control.controllers.framework.writes import is_namespace_terminating
from orchestra.store.objects.authors import writing_as
from orchestra.store.objects.worker_pool import run_workers

log = get_logger("controllers")

K = TypeVar("K", bound=Hashable)

# After this many conflicts in a row for one key, a warning is logged.
CONFLICTS_WARNED = 10
# The longest back-off after a webhook has failed, because no event says that it is mended or removed.
BLOCKED_RETRY_MS = 10_000


class Runnable(Protocol):
    """A Controller, whatever the type of its keys. errors: how many reconciles have failed."""

    name: str
    errors: int

    @property
    def queue(self) -> Sized:
        """The keys that wait."""
        ...

    def pause(self) -> None:
        """Collects keys as a backlog until run()."""
        ...

    async def prepare(self) -> None:
        """Queues the keys of the first start ahead of it."""
        ...

    async def run(self) -> None:
        """Works until cancelled."""
        ...


class Controller(Generic[K]):
    """Runs `workers` tasks on the queue of a Reconciler.

    A worker that waits for a webhook is relieved, unless it is the only one: its reconciles never overlap.
    The queue outlives a crash of the workers. Each start reconciles every key of all_keys().
    cooldown_ns: returns the least cooldown of a key that has no work left.
    """

    def __init__(
        self, name: str, reconciler: Reconciler[K], workers: int, cooldown_ns: Callable[[], int] = int
    ) -> None:
        self.name = name
        self.queue = reconciler.queue
        self.errors = 0
        self._reconciler = reconciler
        self._workers = workers
        self._cooldown_ns = cooldown_ns
        self._is_prepared = False

    def pause(self) -> None:
        """Collects keys as a backlog until run(), while another master leads."""
        self.queue.pause()

    async def prepare(self) -> None:
        """Queues all_keys() now, so that the next start need not. The handlers queue all that comes later."""
        async for key in iterate_time_sliced(self._reconciler.all_keys()):
            self.queue.add(key)
        self._is_prepared = True

    async def run(self) -> None:
        """Waits until the caches are synced, then works until cancelled."""
        for informer in self._reconciler.informers:
            await informer.synced.wait()
        if not self._is_prepared:
            await self.prepare()
        self._is_prepared = False
        author = author_of(self.name)
        try:
            if self._workers > 1:
                await run_workers(self._step, self._workers, author)
            else:
                with writing_as(author):
                    while True:
                        await self._step()
        except* MailboxClosed:
            log.debug("the queue is closed", controller=self.name)

    async def _step(self) -> None:
        key = await self.queue.get()
        cooldown_ns = 0
        try:
            await yield_if_due()
            cooldown_ns = await self._reconcile(key)
        finally:
            if cooldown_ns:
                asyncio.get_running_loop().call_later(cooldown_ns / NS_PER_SECOND, self.queue.done, key)
            else:
                self.queue.done(key)
        # A reconcile that never waits and always requeues must not starve the other tasks.
        await asyncio.sleep(0)

    async def _reconcile(self, key: K) -> int:
        """Reconciles a key and requeues it as the outcome demands. Returns the key's cooldown."""
        try:
            outcome = await self._reconciler.reconcile(key)
        except (Conflict, PreconditionFailed, NotFound) as error:
            # Another writer was first. The cache will soon show its write.
            wait = self.queue.retry(key)
            write = log.warning if self.queue.retries(key) == CONFLICTS_WARNED else log.debug
            write("conflict, retrying", controller=self.name, key=key, why=error, wait=wait)
            return 0
        except Exception as error:  # noqa: BLE001 - one key's defect must not stop the work on the others
            if is_namespace_terminating(error):
                self.queue.forget(key)
            else:
                self._retry(key, error)
            return 0
        self.queue.forget(key)
        if outcome.requeue_after_ns is not None:
            self.queue.add_after(key, outcome.requeue_after_ns / NS_PER_SECOND)
        return max(outcome.cooldown_ns, 0 if outcome.requeue_after_ns == 0 else self._cooldown_ns())

    def _retry(self, key: K, error: Exception) -> None:
        """Retries with back-off. Logs the first of consecutive failures, a defect with its traceback."""
        self.errors += 1
        first = self.queue.retries(key) == 0
        is_blocked = isinstance(error, InternalError) and error.is_from_review
        wait = self.queue.retry(key, BLOCKED_RETRY_MS if is_blocked else None)
        if not first:
            log.debug("reconcile failed again", controller=self.name, key=key, why=error, wait=wait)
        elif isinstance(error, ApiError):
            log.warning("reconcile failed", controller=self.name, key=key, why=error, wait=wait)
        else:
            log.error("reconcile failed", error, controller=self.name, key=key, wait=wait)
