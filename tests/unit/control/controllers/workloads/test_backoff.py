"""Which ends of pods count for the back-off of their workload, and when the back-off ends."""

import asyncio

import pytest

from orchestra.base.errors import DeadlineExceeded, Forbidden
from orchestra.control.controllers.plans.pods import pod_from_template
from orchestra.control.controllers.workloads.plans.backoff import NO_BACKOFF
from orchestra.objects.kinds import POD
from orchestra.pb import core
from tests.unit.control.controllers.cluster import World, deployment
from tests.unit.control.controllers.workloads.parts import Parts


@pytest.fixture
async def pod(parts: Parts) -> core.Pod:
    created = await parts.objects.create(pod_from_template(parts.owner))
    await parts.dependents.cache.wait_revision(parts.store.revision)
    return created


async def test_an_early_end_counts(parts: Parts, pod: core.Pod) -> None:
    await parts.delete(pod)
    assert parts.backoff.state_of(parts.owner).immediate_replacements == 1


async def test_a_deletion_by_the_controller_does_not_count(parts: Parts, pod: core.Pod) -> None:
    with parts.backoff.intentional_deletion(pod):
        await parts.delete(pod)
    assert parts.backoff.state_of(parts.owner) is NO_BACKOFF
    assert not parts.backoff._deleting


async def delete_and_lose_answer(parts: Parts, pod: core.Pod, error: BaseException) -> None:
    with parts.backoff.intentional_deletion(pod):
        await parts.delete(pod)
        raise error


@pytest.mark.parametrize("error", [DeadlineExceeded("no answer"), asyncio.CancelledError()])
async def test_a_lost_answer_after_the_end_of_the_pod_leaves_no_trace(
    parts: Parts, pod: core.Pod, error: BaseException
) -> None:
    with pytest.raises(type(error)):
        await delete_and_lose_answer(parts, pod, error)
    assert parts.backoff.state_of(parts.owner) is NO_BACKOFF
    assert not parts.backoff._deleting


@pytest.mark.parametrize("owner_is_deleted", [False, True])
async def test_a_lost_answer_before_the_end_of_the_pod_leaves_no_trace(
    parts: Parts, pod: core.Pod, owner_is_deleted: bool
) -> None:
    with pytest.raises(DeadlineExceeded), parts.backoff.intentional_deletion(pod):
        raise DeadlineExceeded("no answer")
    if owner_is_deleted:
        await parts.delete(parts.owner)
    await parts.delete(pod)
    assert parts.backoff.state_of(parts.owner) is NO_BACKOFF
    assert not parts.backoff._deleting


async def test_an_end_after_a_refused_deletion_counts(parts: Parts, pod: core.Pod) -> None:
    with pytest.raises(Forbidden), parts.backoff.intentional_deletion(pod):
        raise Forbidden("refused")
    await parts.delete(pod)
    assert parts.backoff.state_of(parts.owner).immediate_replacements == 1


async def test_none_of_200_deployments_waits_a_second_beyond_its_backoff(world: World) -> None:
    now = asyncio.get_running_loop().time
    created: dict[str, asyncio.Queue[str]] = {f"web{at}": asyncio.Queue() for at in range(200)}

    def pod_changed(old: core.Pod | None, new: core.Pod) -> None:
        if old is None:
            created[new.metadata.labels["app"]].put_nowait(new.metadata.name)

    async def delete_five_times(name: str, start_seconds: float) -> list[float]:
        await asyncio.sleep(start_seconds)
        await world.objects.create(deployment(name, 1))
        pod = await created[name].get()
        beyond = []
        for backoff_seconds in (0, 0, 0, 1, 2):
            began = now()
            await world.objects.delete(POD, "default", pod)
            pod = await created[name].get()
            beyond.append(now() - began - backoff_seconds)
        return beyond

    world.pods.subscribe(pod_changed)
    waits = await asyncio.gather(*(delete_five_times(name, at * 0.013) for at, name in enumerate(created)))
    assert [each for each in waits if min(each) < -0.01 or max(each) > 1] == []
