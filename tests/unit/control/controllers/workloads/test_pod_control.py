"""How plans for pods are carried out."""

import pytest

from orchestra.apiserver.verbs.pod_batches import PodSeries
from orchestra.base.errors import ApiError, Forbidden, Unavailable
from orchestra.control.controllers.plans.pods import PodActions, pod_from_template
from orchestra.objects.kinds import POD
from tests.unit.control.controllers.workloads.parts import Parts


def fail_creates(monkeypatch: pytest.MonkeyPatch, error: ApiError, allowed: int) -> list[int]:
    """Lets `allowed` creates succeed. Returns a list with an item for each attempt."""
    attempts: list[int] = []
    create = PodSeries.create

    async def limited(series: PodSeries) -> object:
        attempts.append(len(attempts))
        if len(attempts) > allowed:
            raise error
        return await create(series)

    monkeypatch.setattr(PodSeries, "create", limited)
    return attempts


async def test_creates_deletes_and_returns_what_it_changed(parts: Parts) -> None:
    created = await parts.control.apply(parts.owner, PodActions(create=(pod_from_template(parts.owner),) * 5))
    assert created.error is None
    assert len({pod.metadata.uid for pod in created.created}) == 5
    deleted = await parts.control.apply(parts.owner, PodActions(delete=tuple(created.created[:2])))
    assert deleted.deleted == {pod.metadata.uid for pod in created.created[:2]}
    assert len((await parts.objects.list(POD, "default")).items) == 3
    assert parts.events.reasons() == {"SuccessfulCreate", "SuccessfulDelete"}


async def test_creates_fewer_pods_at_once_until_some_have_succeeded(
    parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Batches of 1, 2, 4, …: an error that 100 pods would meet costs one request, or a batch."""
    pods = (pod_from_template(parts.owner),) * 100
    attempts = fail_creates(monkeypatch, Unavailable("full"), 0)
    changes = await parts.control.apply(parts.owner, PodActions(create=pods))
    assert (len(attempts), changes.created, str(changes.error)) == (1, [], "full")
    monkeypatch.undo()
    attempts = fail_creates(monkeypatch, Unavailable("full"), 4)
    changes = await parts.control.apply(parts.owner, PodActions(create=pods))
    assert (len(attempts), len(changes.created), str(changes.error)) == (7, 4, "full")
    assert "FailedCreate" in parts.events.reasons()


async def test_a_terminating_namespace_is_no_event(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_creates(monkeypatch, Forbidden("namespace default is being terminated"), 0)
    changes = await parts.control.apply(parts.owner, PodActions(create=(pod_from_template(parts.owner),)))
    assert isinstance(changes.error, Forbidden)
    assert not parts.events.events
