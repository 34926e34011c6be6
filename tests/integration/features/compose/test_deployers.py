"""Nobody can give a pod's Docker socket the permissions of another user, and a node asks only for its own pods."""

import json

import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.features.compose.api.deployers import claimed_deployers, format_record, verified_deployers
from orchestra.objects.kinds import DEPLOYMENT, POD
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER, DEPLOYERS, DOCKER_SOCKET
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import apps, core
from orchestra.pb import docker_socket_v1_pb2 as pb
from orchestra.security.auth.tokens import parse_join_string
from tests.integration.access.test_rest import Rest
from tests.waiting import until


def deployment(image="proxy"):
    made = apps.Deployment(metadata={"name": "proxy", "namespace": "default"})
    made.spec.selector.matchLabels["app"] = made.spec.template.metadata.labels["app"] = "proxy"
    made.spec.template.metadata.annotations[DOCKER_SOCKET] = "socket"
    made.spec.template.spec.containers.add(name="proxy", image=image)
    return made


def pod(name, record="", node=""):
    annotations = {DOCKER_SOCKET: "socket", DEPLOYERS: record}
    return core.Pod(
        metadata={"name": name, "namespace": "default", "annotations": annotations},
        spec={"containers": [{"name": "proxy", "image": "proxy"}], "nodeName": node},
    )


def record_of(obj):
    template = obj if isinstance(obj, core.Pod) else obj.spec.template
    return template.metadata.annotations.get(DEPLOYERS, "")


def deployers(obj):
    return [each.name for each in claimed_deployers(record_of(obj))]


async def add_node(master):
    """Adds the node n1, since a pod on an unknown node is deleted. It is not ready, so nothing is scheduled."""
    await master.owner.create(core.Node(metadata={"name": "n1"}))


async def up(client, image="proxy"):
    return await client.server_apply(deployment(image), force=True, field_manager=COMPOSE_FIELD_MANAGER)


async def test_the_record_follows_who_has_written_the_template_or_the_containers(master):
    ann, bob = [master.client(await master.user(name, "edit")) for name in ("ann", "bob")]
    first = await up(ann)
    assert deployers(first) == ["ann"]
    assert (await up(bob)).spec.template == first.spec.template
    (created,) = await until(lambda: items(ann))
    assert record_of(created) == record_of(first)

    async def patch_template(client, change):
        return await client.patch(DEPLOYMENT, "default", "proxy", {"spec": {"template": change}})

    for forged in (None, record_of(first).replace("ann", "eve")):
        change = {"metadata": {"annotations": {DEPLOYERS: forged}}}
        assert record_of(await patch_template(bob, change)) == record_of(first)
        assert record_of(await bob.patch(POD, "default", created.metadata.name, change)) == record_of(first)
    assert deployers(await bob.create(pod("copy", record_of(first)))) == ["ann", "bob"]
    other_image = {"spec": {"containers": [{"name": "proxy", "image": "other"}]}}
    assert deployers(await bob.patch(POD, "default", created.metadata.name, other_image)) == ["ann", "bob"]
    assert deployers(await patch_template(bob, other_image)) == ["ann", "bob"]
    assert deployers(await up(bob, "newer")) == ["bob"]


async def test_a_subresource_neither_changes_the_record_nor_adds_a_container_unnoticed(master):
    await add_node(master)
    created = await master.client(await master.user("ann", "edit")).create(pod("proxy"))
    bob = await master.user("bob", "cluster-admin")
    forged = {"metadata": {"annotations": {DEPLOYERS: "forged"}}}
    rest = Rest(master, bob)
    path = "/api/v1/namespaces/default/pods/proxy"
    assert await rest.status("PATCH", f"{path}/status", forged) == 200
    binding = {"metadata": {"name": "proxy", **forged["metadata"]}, "target": {"name": "n1"}}
    assert await rest.status("POST", f"{path}/binding", binding) == 201
    assert record_of(await master.owner.get(POD, "default", "proxy")) == record_of(created)
    debugger = {"spec": {"ephemeralContainers": [{"name": "debug", "image": "shell"}]}}
    assert await rest.status("PATCH", f"{path}/ephemeralcontainers", debugger) == 200
    assert deployers(await master.owner.get(POD, "default", "proxy")) == ["ann", "bob"]


async def items(client):
    return (await client.list(POD, "default")).items


async def test_up_warns_once_the_deployer_is_revoked(master):
    await up(master.client(await master.user("ann", "edit")))
    await master.good("user revoke ann")
    warnings = []
    await up(master.client(await master.user("bob", "edit"), on_warning=warnings.append))
    assert ['"ann", who has deployed it, no longer has access' in each for each in warnings] == [True]


def test_a_record_counts_only_with_the_clusters_signature_for_its_namespace():
    (ann,) = claimed_deployers(json.dumps([{"name": "ann", "groups": ["a"], "source": ""}]) + " unsigned")
    record = format_record([ann], "shop", b"key")
    assert verified_deployers(record, "shop", b"key") == [ann]
    assert verified_deployers(record, "other", b"key") == []
    assert verified_deployers(record, "shop", b"other") == []
    assert verified_deployers(record.replace('"a"', '"b"'), "shop", b"key") == []


async def test_a_node_asks_only_for_its_own_pods_that_have_the_socket(master):
    token = parse_join_string((await master.good("token create")).strip()).token
    nodes = {name: master.stub(agent, "Agents", await master.node(name, token)) for name in ("n1", "n2")}
    await add_node(master)
    served = await master.owner.create(pod("served", node="n1"))
    plain = pod("plain", record_of(served), node="n1")
    del plain.metadata.annotations[DOCKER_SOCKET]
    plain = await master.owner.create(plain)
    assert record_of(plain) == ""

    async def watch(caller, node, asker):
        metadata = asker.metadata
        query = pb.Query(watch=True).SerializeToString()
        call = nodes[caller].QueryContainers(
            agent.ContainerQuery(
                node=node, namespace="default", pod=metadata.name, uid=metadata.uid, query=query
            )
        )
        try:
            return pb.Update.FromString((await call.read()).data)
        finally:
            call.cancel()

    await until(lambda: watch("n1", "n1", served), lambda update: update == pb.Update(), retry_on=CallError)
    for caller, node, asker in (("n2", "n1", served), ("n2", "n2", served), ("n1", "n1", plain)):
        with pytest.raises(CallError, match="PERMISSION_DENIED"):
            await watch(caller, node, asker)
