"""Which ConfigMaps a node is sent, by a hub on a store in memory."""

from orchestra.objects.kinds import CONFIG_MAP, POD
from orchestra.pb import core, meta
from tests.unit.control.agents.leaders import quiet, running

SETTINGS = ("config_map", "settings")


async def create_user(cluster, name, node):
    container = {"name": "main", "command": ["true"]}
    container["envFrom"] = [{"configMapRef": {"localObjectReference": {"name": "settings"}}}]
    metadata, spec = {"namespace": "default", "name": name}, {"nodeName": node, "containers": [container]}
    await cluster.objects.create(core.Pod(metadata=metadata, spec=spec))


async def write_settings(cluster, value):
    made = core.ConfigMap(metadata={"namespace": "default", "name": "settings"})
    await cluster.put(CONFIG_MAP, made, lambda found: found.data.update(value=value))
    await quiet()


async def test_a_node_has_a_config_map_from_its_first_pod_that_refers_to_it_until_its_last():
    async with running() as cluster:
        await create_user(cluster, "a", "n0")
        await write_settings(cluster, "1")
        user, other = await cluster.connect(await cluster.leader(), 2)
        assert user.orders == [SETTINGS, ("pod", "a")]
        await create_user(cluster, "b", "n0")
        await cluster.objects.delete(POD, "default", "a", meta.DeleteOptions(gracePeriodSeconds=0))
        await write_settings(cluster, "2")
        assert user.objects[SETTINGS].data["value"] == "2"
        await cluster.objects.delete(POD, "default", "b", meta.DeleteOptions(gracePeriodSeconds=0))
        await write_settings(cluster, "3")
        assert (user.objects, other.orders) == ({}, [])
        await create_user(cluster, "c", "n1")
        await quiet()
        assert other.orders == [SETTINGS, ("pod", "c")]
