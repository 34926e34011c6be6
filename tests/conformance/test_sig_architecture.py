"""sig-architecture."""

from typing import Any

import pytest

from orchestra.objects.kinds import NODE
from tests.conformance.place import Place, is_ready

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("api-machinery")]


async def test_at_least_two_untainted_nodes(place: Place) -> None:
    """At least two untainted nodes"""

    def schedulable(nodes: list[Any]) -> bool:
        return sum(is_ready(n) and not n.spec.taints and not n.spec.unschedulable for n in nodes) >= 2

    await place.until_all(NODE, schedulable)
