"""The benchmark `scale` at a tiny size: all its phases run, and a second run starts from the kept cluster."""

from dataclasses import replace
from pathlib import Path

import pytest

from scripts.benchmarks.scale.run import measure
from scripts.benchmarks.scale.settings import Settings


async def test_a_cluster_with_one_master_is_filled_and_measured() -> None:
    settings = Settings(nodes=(2,), masters=1, phases=("idle",), seconds=0, kubernetes=0)
    found = {each.name: each for each in await measure(settings)}
    assert found["fill_pods_per_s"].notes["pods"] == 60
    assert found["api_create_ms"].notes["n"]
    assert "idle" in {each.notes["phase"] for each in found.values()}


@pytest.mark.exhaustive
async def test_a_kept_cluster_goes_through_all_phases(tmp_path: Path) -> None:
    settings = Settings(nodes=(4,), keep=tmp_path, seconds=0, kubernetes=0)
    filled = {each.name: each for each in await measure(replace(settings, phases=()))}
    assert filled["fill_pods_per_s"].notes["pods"] == 120
    assert filled["api_create_ms"].notes["n"]

    found = {(each.notes["phase"], each.name): each for each in await measure(settings)}
    assert {phase for phase, _ in found} == {"restore", "restart", *settings.phases}
    assert found["handover", "elections"].value >= 1
    assert found["kill", "connections_opened"].value >= 1
    assert found["power", "pods_run_elsewhere_s"].notes["lost_pods"]
    assert found["power", "nodes_not_ready"].value >= 1
