"""Branches of the supervision tree, and the notification of crashes in them."""

import asyncio
from functools import partial

from orchestra.aio.supervisor import Branch, Supervisor
from tests.crashing_actors import actor_tasks, crash
from tests.waiting import until


async def _note_and_wait(started: list[str], name: str) -> None:
    started.append(name)
    await asyncio.Event().wait()


async def test_a_restarted_branch_starts_the_actors_that_had_not_returned_in_their_order() -> None:
    started: list[str] = []

    async def once() -> None:
        started.append("once")

    branch = Branch("branch", {"a": partial(_note_and_wait, started, "a"), "once": once})
    branch.start("b", partial(_note_and_wait, started, "b"))
    async with Supervisor("root") as root:
        root.start("branch", branch)
        await until(lambda: started == ["a", "once", "b"])
        branch.start_numbered("c", partial(_note_and_wait, started, "c"))
        await until(lambda: "c" in started)
        started.clear()
        crash(*actor_tasks("branch"))
        await until(lambda: started == ["a", "b", "c"])
        assert [(*each.ancestors, each.name) for each in root.status()] == [
            ("branch",),
            ("branch", "a"),
            ("branch", "b"),
            ("branch", "c/0"),
        ]


async def test_the_root_is_told_of_a_crash_in_a_branch() -> None:
    started: list[str] = []
    crashed = asyncio.Event()
    async with Supervisor("root", on_crash=crashed.set) as root:
        root.start("outer", Branch("outer", {"leaf": partial(_note_and_wait, started, "leaf")}))
        await until(lambda: started)
        assert not crashed.is_set()
        crash(*actor_tasks("leaf"))
        await until(crashed.is_set)
