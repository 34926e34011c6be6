"""Branches of the supervision tree, actors that start on demand, and what the status says of them."""

import asyncio
import gc
import weakref
from dataclasses import replace

from orchestra.aio.actor import Actor, OnDemand
from orchestra.aio.actor_reports import ACTORS_MAX, actors_report
from orchestra.aio.supervisor import HEALTHY_SECONDS, Supervisor


class Worker(Actor):
    """Crashes in its first `crashes` runs."""

    def __init__(self, crashes=0):
        self.mailbox = ["a", "b"]
        self.crashes = crashes
        self.runs = 0

    async def run(self):
        self.runs += 1
        if self.runs <= self.crashes:
            raise RuntimeError("boom")
        await asyncio.Event().wait()


def paths(supervisor):
    return ["/".join((*each.ancestors, each.name)) for each in supervisor.status()]


async def test_a_supervisor_inside_an_actor_is_its_branch_until_the_actor_returns():
    done = asyncio.Event()

    async def parent():
        async with Supervisor("inner") as branch:
            branch.start("worker", Worker())
            await done.wait()

    async with Supervisor("root") as root:
        root.start("parent", parent)
        root.start("last", Worker())
        await asyncio.sleep(1)
        assert paths(root) == ["parent", "parent/worker", "last"]
        assert [each.queue_length for each in root.status()] == [0, 2, 2]
        done.set()
        await asyncio.sleep(1)
        assert paths(root) == ["last"]


async def test_one_of_many_supervisors_is_listed_from_its_first_crash_until_it_stops():
    async with Supervisor("root") as root:
        async with Supervisor("n1", parent=root) as calm, Supervisor("n2", parent=root) as troubled:
            calm.start("reader", Worker())
            troubled.start("reader", Worker(crashes=1))
            await asyncio.sleep(1)
            assert paths(root) == ["n2/reader"]
        assert paths(root) == []


async def test_an_actor_on_demand_is_created_once_and_survives_its_crash():
    loads = []

    def load():
        loads.append("loaded")
        return lambda: Worker(crashes=1)

    feature = OnDemand(load)
    async with Supervisor("root") as root:
        root.start("feature", feature)
        await asyncio.sleep(1)
        assert (loads, feature.actor, root.status()[0].dormant) == ([], None, True)
        first, second = await asyncio.gather(feature.get(), feature.get())
        await asyncio.sleep(1)
        (status,) = root.status()
    assert first is second is feature.actor
    assert (loads, first.runs) == (["loaded"], 2)
    assert (status.dormant, status.restarts, status.queue_length) == (False, 1, 2)


async def test_a_failed_creation_is_a_crash_and_is_tried_again():
    outcomes = [Worker(), OSError("no such folder")]

    async def create():
        if isinstance(outcome := outcomes.pop(), OSError):
            raise outcome
        return outcome

    feature = OnDemand.at_once(lambda: create)
    async with Supervisor("root") as root:
        root.start("feature", feature)
        await asyncio.sleep(1)
        assert (feature.actor.runs, root.status()[0].last_error) == (1, "OSError: no such folder")


async def test_an_actor_keeps_crashing_from_its_third_crash_until_it_has_run_for_a_while():
    async with Supervisor("root") as root:
        root.start("twice", Worker(crashes=2))
        root.start("thrice", Worker(crashes=3))
        root.start("always", Worker(crashes=1000))
        await asyncio.sleep(5)
        assert [each.keeps_crashing for each in root.status()] == [False, True, True]
        await asyncio.sleep(10 * HEALTHY_SECONDS)
        assert [each.keeps_crashing for each in root.status()] == [False, False, True]


async def test_a_task_that_outlives_its_actor_does_not_keep_it():
    class Starter(Actor):
        async def run(self):
            tasks.append(asyncio.create_task(asyncio.Event().wait()))

    tasks = []
    actor = Starter()
    reference = weakref.ref(actor)
    async with Supervisor("root") as root:
        root.start("starter", actor)
        del actor
        await asyncio.sleep(1)
        gc.collect()
        assert reference() is None
    tasks[0].cancel()


async def test_the_report_of_a_large_tree_keeps_the_top_and_what_has_crashed():
    async with Supervisor("root") as root:
        root.start("top", Worker())
        (top,) = root.status()
    below = [replace(top, name=str(number), ancestors=("top",)) for number in range(ACTORS_MAX)]
    crashed = replace(below[0], name="crashed", restarts=1, last_error="OSError: \udcff")
    report = actors_report("node/n1", [top, *below, crashed, replace(top, name="last")])
    names = [each.name for each in report.actors]
    assert (names[:2], names[-2:], report.omitted) == (["top", "0"], ["crashed", "last"], 3)
    assert report.actors[-2].last_error == "OSError: ?"
