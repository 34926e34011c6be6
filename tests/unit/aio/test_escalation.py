"""What happens when restarts do not help an actor."""

import asyncio
import contextlib

import pytest

from orchestra.aio.supervisor import RESTART_INTENSITY, Branch, Escalated, Escalation, Supervisor

HOUR = 3600


async def broken() -> None:
    raise ValueError("poisoned")


async def escalation_times(escalation: Escalation, seconds: float) -> list[float]:
    loop = asyncio.get_running_loop()
    began = loop.time()
    times = []
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while True:
                with pytest.raises(Escalated):
                    await escalation.wait()
                times.append(loop.time() - began)
    return times


async def test_a_vital_actor_escalates_at_the_restart_intensity() -> None:
    escalation = Escalation()
    async with Supervisor("root", escalation=escalation) as root:
        root.start("lease", broken, vital=True)
        with pytest.raises(Escalated, match="lease keeps crashing: ValueError: poisoned"):
            await escalation.wait()
        (status,) = root.status()
        assert (status.restarts, status.is_vital, status.is_exhausted) == (RESTART_INTENSITY, True, True)


async def test_a_lasting_defect_escalates_once_an_hour() -> None:
    escalation = Escalation()
    async with Supervisor("root", escalation=escalation) as root:
        root.start("a", broken, vital=True)
        root.start("b", broken, vital=True)
        times = await escalation_times(escalation, 2.5 * HOUR)
    assert [each // HOUR for each in times] == [0, 1, 2]


async def test_a_process_that_has_restarted_itself_waits_an_hour() -> None:
    escalation = Escalation(last_at=asyncio.get_running_loop().time())
    async with Supervisor("root", escalation=escalation) as root:
        root.start("a", broken, vital=True)
        assert [each // HOUR for each in await escalation_times(escalation, 1.5 * HOUR)] == [1]


async def test_neither_an_optional_actor_nor_one_that_recovers_escalates() -> None:
    async def crashes_rarely() -> None:
        await asyncio.sleep(61)
        await broken()

    escalation = Escalation()
    async with Supervisor("root", escalation=escalation) as root:
        root.start("optional", Branch("optional", {"leaf": broken}))
        root.start("rare", crashes_rarely, vital=True)
        assert await escalation_times(escalation, HOUR) == []
        assert [each.name for each in root.status() if each.is_exhausted] == ["leaf"]


@pytest.mark.parametrize("is_branch_vital", [False, True])
async def test_a_branch_escalates_to_the_root(is_branch_vital: bool) -> None:
    escalation = Escalation()
    branch = Branch("branch")
    branch.start("leaf", broken, vital=not is_branch_vital)
    async with Supervisor("root", escalation=escalation) as root:
        root.start("branch", branch, vital=is_branch_vital)
        assert len(await escalation_times(escalation, 60)) == 1


async def test_a_branch_with_its_own_escalation_spares_the_root() -> None:
    outer = Escalation()
    inner = Escalation()

    async def control_plane() -> None:
        async with Supervisor("plane", escalation=inner) as plane:
            plane.start("optional", broken)
            await asyncio.sleep(120)
            plane.start("controller", broken, vital=True)
            await plane.wait_for_failure()

    async with Supervisor("root", escalation=outer) as root:
        root.start("plane", control_plane, vital=True)
        assert await escalation_times(outer, 600) == []
    assert inner.why.startswith("controller ")


async def test_an_escalation_that_is_not_possible_is_made_up_for_soon() -> None:
    loop = asyncio.get_running_loop()
    possible_at = loop.time() + 600

    async def is_possible() -> bool:
        return loop.time() >= possible_at

    escalation = Escalation()
    async with Supervisor("root", escalation=escalation) as root:
        root.start("a", broken, vital=True)
        with pytest.raises(Escalated):
            await escalation.wait(is_possible)
    assert 0 <= loop.time() - possible_at < 60
