"""Claims keep their volumes, and volumes their data, through failovers, lost nodes and partitions."""

from functools import partial
from typing import Any

import pytest

from orchestra.control.controllers.storage.plans import claims, volumes
from tests.seeds import seeds
from tests.simulation.cluster.storage import story
from tests.simulation.cluster.world import Failed, simulate


@pytest.mark.parametrize("seed", seeds())
def test_data_stays(seed: int) -> None:
    simulate(seed, story, masters=3, nodes=3, skewed=True)


def _search() -> None:
    for seed in range(1, 30):
        simulate(seed, partial(story, seconds=1.0), masters=3, nodes=3, skewed=True)


def test_a_binding_that_overwrites_another_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    real = claims._reserve

    def reserve(claim: Any, volume: Any) -> volumes.BinderStep:
        step = real(claim, volume)
        step.obj.metadata.ClearField("resourceVersion")
        return step

    monkeypatch.setattr(claims, "_reserve", reserve)
    with pytest.raises(Failed, match="bound twice"):
        _search()


def test_erasing_for_a_claim_that_is_only_missing_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volumes, "is_erasing_allowed", lambda volume: True)
    with pytest.raises(Failed, match="deleted unasked"):
        _search()
