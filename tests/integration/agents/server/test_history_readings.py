"""The readings that a node takes for the usage history."""

import itertools
from pathlib import Path

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.pods.worker_factory import new_worker
from orchestra_agent.runtime.contract import ResourceUsage
from orchestra_agent.server.monitoring import history_readings
from orchestra_agent.server.monitoring.rates import UsageSnapshot
from tests.integration.api_master import serving
from tests.integration.machine import Machine
from tests.integration.test_agent import pod, running, settings
from tests.needs import needs_root


@needs_root
async def test_a_failed_reading_causes_no_spike_of_traffic(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # This file stands in for the kernel's counters.
    counters = tmp_path / "dev"
    monkeypatch.setattr(history_readings, "NET_DEV_PATH", str(counters))
    seconds = itertools.count(1)

    async def read_totals() -> UsageSnapshot:
        return UsageSnapshot(next(seconds) * NS_PER_SECOND, {"u": ResourceUsage(0, 1, 1)})

    async def rate_at(received: int) -> float:
        counters.write_text(f"heading\nheading\neth0: {received}" + " 0" * 15)
        return (await meter.take())[1].received_bytes_per_second

    async with serving() as master, running(settings(master, tmp_path, runtime="namespaces")) as agent:
        wanted = pod("web", ["true"])
        wanted.metadata.uid = "u"
        worker = new_worker(wanted, agent.parts.context, None)
        worker.state.addresses = ("10.244.0.2",)
        meter = history_readings.HistoryMeter(read_totals, [worker])
        # The first two readings fail, because the pod's network namespace does not exist yet.
        assert [await rate_at(9000), await rate_at(9100)] == [0, 0]
        await Machine(agent.parts.runtime, tmp_path).pod("u", own_network=True)
        try:
            assert [await rate_at(9200), await rate_at(9300)] == [0, 100]
        finally:
            await agent.parts.runtime.close_sandbox("u")
