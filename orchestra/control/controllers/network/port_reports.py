"""Passes the agents' reports on published ports to their controller, which may start after they arrive."""

from collections.abc import Callable
from typing import TypeAlias

from orchestra.pb import agent_v1_pb2 as agent

# Receives a node's name and its report.
ReportHandler: TypeAlias = Callable[[str, agent.PublishedPortsReport], None]


class PortReports:
    """Keeps each node's newest report until there is a handler."""

    def __init__(self) -> None:
        self._early: dict[str, agent.PublishedPortsReport] = {}
        self._handler: ReportHandler = self._early.__setitem__

    def record_report(self, node: str, report: agent.PublishedPortsReport) -> None:
        self._handler(node, report)

    def deliver_to(self, handler: ReportHandler) -> None:
        self._handler = handler
        while self._early:
            handler(*self._early.popitem())
