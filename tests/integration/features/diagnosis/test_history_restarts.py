"""Real masters keep the dashboard's history across orderly stops."""

import os
import signal

import pytest

from orchestra.aio.rpc.services import stub
from orchestra.features.diagnosis.api.service import INSIGHT
from orchestra.objects.kinds import CONFIG_MAP, NAMESPACE, SECRET
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from tests.integration.clusters import PATIENT, cluster_of
from tests.variants import exhaustive_except
from tests.waiting import until

FLAGS = [PATIENT, "--history-interval=1s"]
SHOP = {"kind": "Namespace", "name": "shop"}


async def history(client, **request):
    def method(endpoint):
        return stub(endpoint.channel, INSIGHT, endpoint.metadata).History

    return await client._connection.unary(method, pb.HistoryRequest(**request), write=False)


def created(found):
    return {mark.subject.name for mark in found.marks if mark.reason == "Created"}


async def create_shop(client, name):
    await client.create(core.Namespace(metadata={"name": "shop"}))
    await client.create(core.ConfigMap(metadata={"namespace": "shop", "name": name}))
    await until(lambda: history(client, subject=SHOP), lambda found: name in created(found))


async def stop(*masters, how=signal.SIGTERM):
    for master in masters:
        os.kill(master.pid, how)
    for master in masters:
        await master.watcher


async def test_a_single_master_remembers_after_a_restart():
    async with cluster_of(0, master_flags=FLAGS, keep=False) as (cluster, client):
        master = cluster.master
        file = cluster.data_dir / master.name / "history"
        await create_shop(client, "first-tenant")
        await client.create(core.Secret(metadata={"namespace": "shop", "name": "key"}))
        await client.patch(SECRET, "shop", "key", {"data": {"word": "c3dvcmRmaXNo"}})
        before = await until(lambda: history(client), lambda found: any(each.fields for each in found.marks))
        assert not file.exists()
        await stop(master)
        saved = file.read_bytes()
        assert b"data" in saved
        assert b"swordfish" not in saved
        assert b"c3dvcmRmaXNo" not in saved

        await cluster.restart(master)
        after = await history(client)
        (gap,) = after.gaps
        assert after.begins == before.begins < before.now < gap.since < gap.until <= after.now
        assert "first-tenant" in created(await history(client, subject=SHOP))
        assert not (await history(client, since=after.now + 1)).gaps

        # After a crash, the same file is read again. Its namespace has passed to another tenant meanwhile.
        await client.delete(NAMESPACE, "", "shop")
        await until(lambda: client.list(NAMESPACE), lambda found: "shop" not in str(found))
        await create_shop(client, "second-tenant")
        await stop(master, how=signal.SIGKILL)
        assert file.read_bytes() == saved
        await cluster.restart(master)
        (longer,) = (await history(client)).gaps
        assert longer.since == gap.since
        assert longer.until > after.now
        assert "first-tenant" not in created(await history(client))


@pytest.mark.exhaustive
async def test_a_damaged_file_is_discarded():
    async with cluster_of(0, keep=False) as (cluster, client):
        file = cluster.data_dir / cluster.master.name / "history"
        await create_shop(client, "settings")
        await stop(cluster.master)
        file.write_bytes(file.read_bytes()[:-20])
        await cluster.restart(cluster.master)
        found = await history(client)
        assert not created(found)
        assert not found.gaps
        assert await client.get(CONFIG_MAP, "shop", "settings")
        await until(file.exists, lambda exists: not exists)


@pytest.mark.parametrize("masters", exhaustive_except([3], [1, 3]))
async def test_samples_survive_the_end_of_the_whole_cluster(tmp_path, masters):
    options = {"masters": masters, "master_flags": FLAGS, "keep": False}
    async with cluster_of(1, data_dir=tmp_path, **options) as (_, client):
        await create_shop(client, "settings")
        before = await until(lambda: history(client), lambda found: len(found.samples.times) >= 3)
    async with cluster_of(1, data_dir=tmp_path, **options) as (cluster, client):
        after = await until(lambda: history(client), lambda found: found.samples.times[-1] > before.now + 2)
        assert after.samples.times[:2] == before.samples.times[:2]
        assert "settings" in created(after)
        assert len(after.gaps) == 1
        if masters == 1:
            return
        # Each master restarts while the others run.
        for master in cluster.masters.values():
            await stop(master)
            await cluster.restart(master)
            await cluster.leader()
        rolled = await history(client)
        assert rolled.samples.times[:2] == before.samples.times[:2]
        assert "settings" in created(rolled)
        # A master that leads before it has copied the history adds a further gap.
        assert rolled.gaps[0].since == after.gaps[0].since
