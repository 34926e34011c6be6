"""Counts the queries of the DNS server in netd."""

from orchestra.aio.prometheus import Metrics
from orchestra_agent.features.component_metrics.dns_meter import DnsMeter
from orchestra_agent.network.dns.server import DnsServer
from orchestra_agent.network.netd.server import Part


class DnsMeterPart(Part):
    def __init__(self, server: DnsServer) -> None:
        self._server = server
        self._meter: DnsMeter | None = None

    def set_enabled(self, is_enabled: bool) -> None:
        """Measuring slows the cached replies."""
        self._meter = DnsMeter() if is_enabled else None
        self._server.observer = None if self._meter is None else self._meter.observe

    async def read(self) -> Metrics:
        metrics = Metrics()
        if self._meter is not None:
            self._meter.add_to(metrics, self._server.replies.by_query.values())
        metrics.add_process_metrics()
        return metrics
