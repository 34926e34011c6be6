"""A namespace's viewer reads nothing of an earlier namespace with the same name, on any API."""

import json

import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.apiserver.lists.continue_tokens import ListPosition
from orchestra.base.errors import Expired
from orchestra.client import Credentials
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import etcd_rpc_pb2 as etcd
from orchestra.pb import insight_v1_pb2 as insight
from tests.integration.access.test_rest import Rest, administrator
from tests.waiting import until

PATH = "/api/v1/namespaces/preview/configmaps"


async def change(master, name, value):
    await master.good(f"create configmap {name} -n preview --from-literal=url=first")
    return await master.owner.patch(CONFIG_MAP, "preview", name, {"data": {"url": value}})


async def changes(master, credentials):
    request = insight.HistoryRequest(subject={"kind": "Namespace", "name": "preview"})
    marks = (await master.stub(insight, "Insight", credentials).History(request)).marks
    return sorted(line for mark in marks for line in mark.fields)


async def first_event(caller, revision):
    async with caller.web.get(f"{PATH}?watch=1&resourceVersion={revision}") as response:
        assert response.status == 200
        return json.loads(await response.content.readline())


async def test_a_new_tenant_reads_nothing_of_the_last_one(master):
    await master.good("create namespace preview")
    old = int((await change(master, "app", "private")).metadata.resourceVersion)
    await change(master, "gone", "private")
    await master.good("delete configmap gone -n preview")
    expected = ["data.url", "data.url: first → private"]
    await until(lambda: changes(master, Credentials()), lambda found: found == expected)
    await master.good("delete namespace preview")
    assert await changes(master, Credentials()) == []

    await master.good("create namespace preview")
    await master.good("create rolebinding new -n preview --clusterrole view --user newcomer")
    newcomer = await master.user("newcomer")
    new = int((await change(master, "app", "own")).metadata.resourceVersion)
    assert await until(lambda: changes(master, newcomer)) == ["data.url: first → own"]

    prefix, key = CONFIG_MAP.key("preview", "").encode(), CONFIG_MAP.key("preview", "app").encode()
    tenant, admin = Rest(master, newcomer), await administrator(master)
    for revision, status in ((old, 410), (new, 200)):
        for query in (
            f"resourceVersion={revision}&resourceVersionMatch=Exact",
            f"continue={ListPosition(prefix, prefix + b'a', revision).token()}",
        ):
            assert [await each.status("GET", f"{PATH}?{query}") for each in (tenant, admin)] == [status, 200]
    assert await tenant.status("GET", f"{PATH}?resourceVersion={old}") == 200
    refusal = await first_event(tenant, old - 1)
    assert (refusal["type"], refusal["object"]["code"]) == ("ERROR", 410)
    for caller, revision, value in ((tenant, new, "own"), (admin, old, "private")):
        assert (await first_event(caller, revision - 1))["object"]["data"] == {"url": value}

    token = ListPosition(prefix, prefix + b"a", old).token()
    objects, named = master.stub(api, "Objects", newcomer), {"resource": "configmaps", "namespace": "preview"}
    with pytest.raises((CallError, Expired), match="too old"):
        await objects.List(api.ListRequest(**named, **{"continue": token}))
    with pytest.raises((CallError, Expired), match="too old"):
        await objects.Watch(api.WatchRequest(**named, resource_version=str(old - 1))).read()

    kv, read = master.stub(etcd, "KV", newcomer, master.etcd), etcd.RangeRequest(key=key, revision=old)
    with pytest.raises(CallError, match="compacted"):
        await kv.Range(read)
    with pytest.raises(CallError, match="compacted"):
        await kv.Txn(etcd.TxnRequest(success=[{"request_txn": {"success": [{"request_range": read}]}}]))
    assert (await kv.Range(etcd.RangeRequest(key=key, revision=new))).count == 1
    request = etcd.WatchRequest(create_request={"key": key, "start_revision": old})
    stream = master.stub(etcd, "Watch", newcomer, master.etcd).Watch([request])
    assert (await stream.read()).created
    assert (await stream.read()).compact_revision > old
    stream.cancel()
