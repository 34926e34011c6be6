"""Any master lists the current pods of a node, whatever kind of store its index follows."""

import contextlib

import pytest

from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import POD
from orchestra.pb import core
from tests.integration.clusters import patient_client
from tests.integration.etcd_server import EtcdServer
from tests.integration.scripted_agent import pod_on


@pytest.mark.parametrize("store", ["raft", "etcd"])
async def test_each_write_is_in_the_next_list_of_another_master(tmp_path, store) -> None:
    async with contextlib.AsyncExitStack() as stack:
        settings = {"masters": 3}
        if store == "etcd":
            etcd = EtcdServer(tmp_path)
            etcd.start()
            stack.callback(etcd.kill)
            settings = {"masters": 2, "store": f"etcd://{etcd.address}", "master_flags": ["--insecure"]}
        cluster = await stack.enter_async_context(LocalCluster(0, port=0, **settings))
        addresses = list(cluster.servers.values())
        writer, reader = [await stack.enter_async_context(patient_client(addresses[at])) for at in (0, -1)]

        async def listed() -> str:
            return "".join(pod.metadata.name for pod in await reader.list(POD, "", fields="spec.nodeName=n1"))

        assert await listed() == ""
        for node, name in (("n1", "a"), ("n2", "b"), ("n1", "c")):
            await writer.create(pod_on(node, name, terminationGracePeriodSeconds=0))
        assert await listed() == "ac"
        # The store moves on without a change of pods.
        await writer.create(core.ConfigMap(metadata={"name": "other", "namespace": "default"}))
        assert await listed() == "ac"
        await writer.delete(POD, "default", "a")
        assert await listed() == "c"
