"""The runner of controllers: requeues, retries, cooldowns and crashes."""

import asyncio

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import Conflict, InternalError
from orchestra.control.controllers.framework.contract import DONE, ReconcileResult
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.writes import run_in_batches


class Reconciler:
    """A reconciler of some keys, without caches."""

    informers = ()

    def __init__(self, *keys: str) -> None:
        self.queue: WorkQueue[str] = WorkQueue()
        self.keys = keys

    def all_keys(self) -> tuple[str, ...]:
        return self.keys


class Scripted(Reconciler):
    """Raises or returns one item of the script for each call, then DONE."""

    def __init__(self, *script: Exception | ReconcileResult) -> None:
        super().__init__("a")
        self.script = list(script)
        self.calls: list[str] = []
        self.begun = asyncio.Event()
        self.finished = asyncio.Event()

    async def reconcile(self, key: str) -> ReconcileResult:
        self.calls.append(key)
        self.begun.set()
        if not self.script:
            self.finished.set()
            return DONE
        answer = self.script.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.mark.parametrize(
    ("answer", "errors"),
    [
        (Conflict("changed"), 0), (InternalError("broken"), 1), (ValueError("a defect"), 1),
        (ReconcileResult(1_000_000), 0),
    ],
)  # fmt: skip
async def test_every_outcome_leads_to_another_reconcile(
    answer: Exception | ReconcileResult, errors: int
) -> None:
    reconciler = Scripted(answer)
    controller = Controller("test", reconciler, 2)
    async with asyncio.timeout(30), Supervisor("test") as supervisor:
        supervisor.start("controller", controller.run)
        await reconciler.finished.wait()
    assert reconciler.calls == ["a", "a"]
    assert controller.errors == errors


async def test_a_key_is_reconciled_by_one_worker_at_a_time() -> None:
    busy: set[str] = set()
    done = 0
    finished = asyncio.Event()

    class Slow(Reconciler):
        async def reconcile(self, key: str) -> ReconcileResult:
            nonlocal done
            assert key not in busy
            busy.add(key)
            await asyncio.sleep(0)
            busy.discard(key)
            done += 1
            if done < 50:
                self.queue.add(key)
            else:
                finished.set()
            return DONE

    controller = Controller("test", Slow("a", "b", "c"), 4)
    async with asyncio.timeout(30), Supervisor("test") as supervisor:
        supervisor.start("controller", controller.run)
        await finished.wait()
    assert not controller.errors


async def test_a_controller_that_always_has_work_does_not_starve_other_tasks() -> None:
    class Restless(Reconciler):
        async def reconcile(self, key: str) -> ReconcileResult:
            self.queue.add(key)
            return DONE

    controller = Controller("test", Restless("a", "b"), 1)
    async with Supervisor("test") as supervisor:
        supervisor.start("controller", controller.run)
        for _ in range(100):
            await asyncio.sleep(0)
    assert not controller.errors


async def test_all_of_stops_after_a_failure() -> None:
    begun: list[int] = []

    def act(number: int) -> "asyncio.Future[int] | object":
        async def run() -> int:
            begun.append(number)
            if number == 1:
                raise Conflict("no")
            return number

        return run

    with pytest.raises(Conflict):
        await run_in_batches([act(n) for n in range(10)], limit=3)  # type: ignore[misc]
    assert begun == [0, 1, 2]
    assert await run_in_batches([act(n) for n in (5, 6)]) == [5, 6]  # type: ignore[misc]


async def test_a_crash_of_one_controller_does_not_stop_another() -> None:
    """The crashed one works after its restart."""

    class Crashing(Scripted):
        crashes = 0

        def all_keys(self) -> tuple[str, ...]:
            self.crashes += 1
            if self.crashes == 1:
                raise ValueError("a defect")
            return super().all_keys()

    broken, well = Crashing(), Scripted()
    async with asyncio.timeout(30), Supervisor("test") as supervisor:
        supervisor.start("broken", Controller("broken", broken, 2).run)
        supervisor.start("well", Controller("well", well, 2).run)
        await well.finished.wait()
        await broken.finished.wait()
        assert [(s.name, s.restarts) for s in supervisor.status()] == [("broken", 1), ("well", 0)]


async def test_changes_during_the_cooldown_cost_one_reconcile() -> None:
    reconciler = Scripted(ReconcileResult(cooldown_ns=50_000_000))
    controller = Controller("test", reconciler, 2)
    async with asyncio.timeout(30), Supervisor("test") as supervisor:
        supervisor.start("controller", controller.run)
        await reconciler.begun.wait()
        for _ in range(20):
            reconciler.queue.add("a")
            await asyncio.sleep(0)
        assert len(reconciler.calls) == 1
        await reconciler.finished.wait()
        await asyncio.sleep(0)
    assert len(reconciler.calls) == 2
