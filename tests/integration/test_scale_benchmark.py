"""The benchmark `scale` at a tiny size: all its phases run, and a second run starts from the kept cluster."""

from dataclasses import replace
from pathlib import Path

from scripts.benchmarks.scale.run import measure
from scripts.benchmarks.scale.settings import Settings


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
