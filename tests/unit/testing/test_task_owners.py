"""The check that every task has an owner."""

import pytest

from scripts.testing.task_owners import findings_in


def is_rejected(body: str) -> bool:
    return bool(findings_in(f"async def run(self):\n    {body}"))


@pytest.mark.parametrize(
    "body",
    [
        "asyncio.create_task(work())",
        "create_task(work()); other.result()",
        "self._task = asyncio.get_running_loop().create_task(work())",
        "self._task = self._loop.create_task(work()); await other",
        "task = asyncio.ensure_future(work()); await asyncio.wait([task])",
        "task = asyncio.create_task(work()); await asyncio.gather(task, return_exceptions=True)",
        "spawn(work(), 'work')",
    ],
)
def test_a_task_whose_failure_or_reference_is_lost_is_rejected(body):
    assert is_rejected(body)


@pytest.mark.parametrize(
    "body",
    [
        "tasks.create_task(work())",
        "self._task = asyncio.create_task(work()); await asyncio.shield(self._task)",
        "tasks = [asyncio.create_task(each) for each in works]; await asyncio.gather(*tasks)",
        "task = asyncio.create_task(work()); await asyncio.wait([task]); task.result()",
        "spawn(work(), 'work', group=self._tasks)",
        "self._task = spawn_restarting(work, 'work')",
    ],
)
def test_an_owned_task_is_accepted(body):
    assert not is_rejected(body)
