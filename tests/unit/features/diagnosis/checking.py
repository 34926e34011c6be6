"""Runs one check of the leader's diagnosis."""

from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo


def sources_of(leader, home=None):
    plane = leader.runner.control_plane
    return InsightSources(plane.hub, plane.controllers.context.selections, lambda: plane.edge.actor, home)


async def run_checks(sources, *checks, masters=None):
    """Returns what the checks find at once, without their pauses. The index of applications is empty."""
    publisher = OverviewPublisher(
        sources, masters or MastersInfo("m1"), sources.hub.objects, ClusterHistory(0)
    )
    return [problem for check in checks async for problem in check.run(publisher.cluster)]
