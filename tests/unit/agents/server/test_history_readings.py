"""The readings that a node takes for the usage history."""

from unittest.mock import AsyncMock, Mock

from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import core
from orchestra_agent.runtime.contract import ResourceUsage
from orchestra_agent.server.monitoring.history_readings import HistoryMeter
from orchestra_agent.server.monitoring.rates import UsageSnapshot


def net_dev(received: int) -> str:
    return f"heading\nheading\neth0: {received}" + " 0" * 15


async def test_a_failed_reading_causes_no_spike_of_traffic() -> None:
    worker = Mock(uid="u", pod=core.Pod(), state=Mock(containers=[]))
    tables = [net_dev(9000), OSError(), net_dev(9200), net_dev(9300)]
    worker.network.call_in_namespace = AsyncMock(side_effect=tables)
    totals = [UsageSnapshot(at * NS_PER_SECOND, {"u": ResourceUsage(0, 1, 1)}) for at in range(1, 5)]
    meter = HistoryMeter(AsyncMock(side_effect=totals), [worker])
    assert [(await meter.take())[1].received_bytes_per_second for _ in tables] == [0, 0, 0, 100]
