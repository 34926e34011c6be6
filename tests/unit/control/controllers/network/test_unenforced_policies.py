"""A policy that comes to a pod on a node that cannot enforce it gets a warning, and so does the pod."""

import asyncio

from orchestra.objects.kinds import POD
from tests.unit.control.controllers.cluster import World
from tests.unit.objects.traffic.making import pod, policy


async def test_both_are_warned_once_and_again_before_the_events_expire(world: World) -> None:
    def warnings() -> list[tuple[str, str]]:
        return [(name, text) for name, reason, text in world.notes.events if reason == "PolicyNotEnforced"]

    for name in ("db", "other"):
        await world.objects.create(pod(f"default/{name}", f"app={name}"))
        await world.objects.mutate(
            POD,
            "default",
            name,
            lambda fresh: setattr(fresh.status, "podIP", "10.1.1.2"),
            subresource="status",
        )
    await asyncio.sleep(5)
    assert not warnings()
    for name in ("closed", "unused"):
        await world.objects.create(
            policy(
                f"default/{name}",
                {"podSelector": {"matchLabels": {"app": {"closed": "db"}.get(name, "none")}}},
            )
        )
        await asyncio.sleep(5)
    said = (
        'NetworkPolicy "closed" is not enforced for pod "db" on node "n1": no agent has reported on this node'
    )
    assert warnings() == [("db", said), ("closed", said)]
    await asyncio.sleep(1800)
    assert len(warnings()) == 4
