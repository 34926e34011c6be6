"""A claim's card offers only the copies that can be restored."""

from orchestra.client.calls.insight import overview
from orchestra.objects.kinds import NODE
from orchestra.pb import insight_v1_pb2 as pb
from tests.integration.clusters import cluster_of
from tests.integration.features.volume_copies.test_missing_copies import create_volume
from tests.waiting import until


async def test_a_card_leaves_out_the_snapshot_of_a_deleted_node(tmp_path):
    async with cluster_of(0) as (_, client):

        async def copies():
            update = await overview(client._connection, pb.OverviewRequest(volumes={"limit": 1}), 600)
            return {each.name for card in update.cards for each in card.copies}

        await create_volume(client, tmp_path)
        await until(copies, lambda names: "far" in names)
        await client.delete(NODE, "", "c")
        assert "near" in await until(copies, lambda names: "far" not in names)
