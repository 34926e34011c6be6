"""The readings that a node takes for the usage history."""

import itertools
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.pods.worker_factory import new_worker
from orchestra_agent.runtime.contract import ResourceUsage
from orchestra_agent.server.monitoring import history_readings
from orchestra_agent.server.monitoring.rates import UsageSnapshot
from tests.integration.api_master import serving
from tests.integration.test_agent import pod, running, settings
from tests.needs import needs_root
from tests.unit.agents.network.samples import LAYOUT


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

    async def rates_at(device: str, total: int) -> tuple[float, float]:
        """Returns the pod's rates when the node has sent `total` bytes to it, and received twice as many."""
        counters.write_text(f"heading\nheading\n{device}: {2 * total}{' 0' * 7} {total}{' 0' * 7}")
        reading = (await meter.take())[1]
        return reading.received_bytes_per_second, reading.sent_bytes_per_second

    async with serving() as master, running(settings(master, tmp_path, runtime="namespaces")) as agent:
        wanted = pod("web", ["true"])
        wanted.metadata.uid = "u"
        links = PodLinks()
        links.layout = LAYOUT
        worker = new_worker(wanted, replace(agent.parts.context, network=links), None)
        worker.state.addresses = (str(LAYOUT.families[0].node_cidr[9]),)
        meter = history_readings.HistoryMeter(read_totals, [worker])
        device = LAYOUT.names.pod_device(9)
        # The first two readings fail, because the pod's device does not exist yet.
        assert [await rates_at("eth0", 9000), await rates_at("eth0", 9100)] == [(0, 0), (0, 0)]
        assert [await rates_at(device, 9200), await rates_at(device, 9300)] == [(0, 0), (100, 200)]
