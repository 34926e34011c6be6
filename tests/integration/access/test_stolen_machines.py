"""What the holder of a node's or a master's keys gets, before and after it is shut out."""

import asyncio
import re
import sys

import pytest

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.base.errors import Forbidden, NotFound, Unauthorized, Unavailable
from orchestra.base.versions import REPORTED_VERSION
from orchestra.client import Credentials
from orchestra.control.controllers.plans.ownership import plan_ownership
from orchestra.objects.kinds import NODE, SECRET
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, read_session_keys
from orchestra.objects.nodes import CONTROL_PLANE_LABEL
from orchestra.objects.pods.static_pods import HASH
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import etcd_rpc_pb2 as etcd
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.pb import raft_v1_pb2 as raft
from orchestra.security.auth.tokens import parse_join_string
from orchestra.security.pki.certificates import authority_certificate, issue_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.masters.identity.join_messages import JoinArguments, JoinExitCode
from orchestra_agent.masters.identity.node_identity import run_join_process
from tests.integration.access.secure_master import secure_master
from tests.unit.features.ingress.control.ingresses.signing_in import dashboard, protected
from tests.unit.store import samples
from tests.waiting import until

# Passes one connection on to the master's port, as NAT does: the master cannot tell which process has called.
RELAY = """
import select, socket, sys
listener = socket.create_server(("127.0.0.2", int(sys.argv[2])))
print(listener.getsockname()[1], flush=True)
client, master = listener.accept()[0], socket.create_connection(("127.0.0.1", int(sys.argv[1])))
while data := (ready := select.select([client, master], [], [])[0][0]).recv(65536):
    (master if ready is client else client).sendall(data)
"""


async def session(master, credentials, name, **more):
    call = master.stub(agent, "Agents", credentials).Session()
    await call.write(agent.AgentMessage(register=agent.Register(name=name, instance="i", **more)))
    return call, await call.read()


async def bound_pod(master, name, node):
    await master.owner.apply(samples.node(node))
    pod = samples.pod(name)
    pod.spec.nodeName = node
    pod.spec.tolerations.add(operator="Exists")
    await master.owner.create(pod)


async def join_token(master, **options):
    return parse_join_string((await master.owner.create_join_token(**options)).join_string).token


async def test_a_node_speaks_only_for_itself(master):
    stolen = await master.node("n1")
    with pytest.raises(CallError, match='"n2" is forbidden'):
        await session(master, stolen, "n2")
    _, answer = await session(master, stolen, "n1", labels={"node-restriction.kubernetes.io/vault": "yes"})
    assert "cannot give itself the label" in answer.refused.reason
    for call in (
        master.stub(agent, "Agents", stolen).Attend(agent.VouchRequest(node="n2")),
        master.stub(identity, "Identity", stolen).Join(identity.JoinRequest(name="n2")),
        master.stub(raft, "Peers", stolen, master.peer).Hello(raft.HelloRequest()),
    ):
        assert await call.code() is Code.PERMISSION_DENIED
    await bound_pod(master, "own", "n1")
    client = master.client(stolen)
    assert len((await client.list("pods", fields="spec.nodeName=n1")).items) == 1
    for fields in ("spec.nodeName!=n1", "spec.nodeName=n2"):
        with pytest.raises(Forbidden):
            await client.list("pods", fields=fields)


async def test_a_registration_neither_sets_nor_removes_restricted_labels(master):
    role, zone = "node-role.kubernetes.io/", "topology.kubernetes.io/zone"
    node = samples.node("n1")
    node.metadata.labels[f"{role}untrusted"] = "true"
    # An earlier release has recorded it as the agent's own.
    node.metadata.annotations["orchestra.dev/agent-labels"] = f"{role}untrusted"
    credentials = await master.node("n1")
    await master.owner.create(node)
    await session(
        master, credentials, "n1", labels={f"{role}control-plane": "true", zone: "a", "disk": "ssd"}
    )
    labels = (await master.owner.get("node", "", "n1")).metadata.labels
    assert [key for key in labels if key.startswith(role)] == [f"{role}untrusted"]
    assert (labels[zone], labels["disk"]) == ("a", "ssd")
    advice = f"orchestra label node n1 {role}control-plane=true`"
    await until(lambda: master.good("get events -o yaml"), lambda text: "LabelsIgnored" in text)
    assert any(advice in each.message for each in (await master.owner.list("events", "default")).items)


async def test_a_node_is_confined_on_grpc_and_on_etcds_port(master):
    credentials = await master.node("n1")
    for name in ("n1", "n2"):
        await master.owner.create(samples.node(name))
    client, kv = master.client(credentials), master.stub(etcd, "KV", credentials, master.etcd)
    node = await client.patch(NODE, "", "n1", {"metadata": {"labels": {"disk": "ssd"}}})
    node.metadata.ClearField("resourceVersion")
    node.metadata.labels["orchestra.dev/proxy"] = "true"
    for write in (client.update, client.apply, client.server_apply):
        with pytest.raises(Forbidden, match="not allowed to modify"):
            await write(node)
    with pytest.raises(CallError, match="not allowed to modify"):
        await kv.Put(etcd.PutRequest(key=NODE.key("", "n1").encode(), value=node.SerializeToString()))
    assert "orchestra.dev/proxy" not in (await client.update(node, subresource="status")).metadata.labels
    # A write that changes nothing would show the object.
    with pytest.raises(Forbidden, match='not allowed to modify node "n2"'):
        await client.patch(NODE, "", "n2", {}, subresource="status")
    for patch in (
        {"spec": {"podCIDR": "10.0.0.0/8"}},
        {"metadata": {"annotations": {"orchestra.dev/a": "b"}}},
    ):
        with pytest.raises(Forbidden, match="is not allowed to"):
            await client.patch(NODE, "", "n1", patch)


async def test_a_mirror_pod_brings_a_node_no_secret_and_no_token(master):
    await master.owner.create(samples.node("n2"))
    stolen = await master.node("n1")
    call, _ = await session(master, stolen, "n1")
    await call.write(agent.AgentMessage(applied=agent.Applied(sequence=(await call.read()).orders.sequence)))
    for name in ("greedy", "claiming", "elsewhere", "unmarked", "honest"):
        pod = samples.pod(name)
        pod.metadata.annotations[HASH] = "" if name == "unmarked" else name
        pod.spec.nodeName = "n2" if name == "elsewhere" else "n1"
        if name == "greedy":
            pod.spec.volumes.add(name="s").volumeSource.secret.secretName = "vault"
        if name == "claiming":
            pod.spec.volumes.add(name="c").volumeSource.persistentVolumeClaim.claimName = "data"
        await call.write(
            agent.AgentMessage(
                status_report={"pods": [{"namespace": "default", "name": name, "uid": name, "manifest": pod}]}
            )
        )

    async def names():
        return [pod.metadata.name for pod in (await master.owner.list("pods")).items]

    assert await until(names) == ["honest"]
    owner = samples.deployment("web")
    mirror = await master.owner.get("pod", "default", "honest")
    mirror.metadata.labels["app"] = "web"
    assert not plan_ownership(owner, [mirror]).adopt
    with pytest.raises(Forbidden):
        await master.client(stolen).create_token("default", "default", pod="honest")


async def test_revoking_a_node_ends_its_session_its_pods_tokens_and_its_join_token(master):
    token = await join_token(master)
    stolen = await master.node("n1", token)
    await bound_pod(master, "own", "n1")
    await bound_pod(master, "other", "n2")
    client = master.client(stolen)
    for options in ({}, {"pod": "other"}, {"pod": "own", "audiences": ["vault"]}):
        with pytest.raises(Forbidden):
            await client.create_token("default", "default", **options)
    pod = master.client(await master.bearer(await client.create_token("default", "default", pod="own")))
    await pod.whoami()
    call, _ = await session(master, stolen, "n1")
    assert (await master.good("revoke node/n1")).startswith(f"node/n1 revoked\ntoken/{token[:8]} revoked\n")
    assert await call.code() is Code.UNAUTHENTICATED
    for each in (client, pod):
        with pytest.raises(Unauthorized):
            await each.whoami()
    with pytest.raises(CallError, match="was revoked"):
        await master.node("n3", token)


async def test_a_join_token_takes_over_no_node_and_is_used_once_for_each_key(master):
    token, key = await join_token(master, uses=1), new_key()
    for _ in range(2):
        await master.node("n1", token, key)
    with pytest.raises(CallError, match="is used up"):
        await master.node("n2", token)
    await master.owner.create(samples.node("n1"))
    with pytest.raises(CallError, match="orchestra revoke node/n1"):
        await master.node("n1", await join_token(master))
    assert "1/1" in await master.good("token list")


async def test_a_node_cannot_sign(master):
    stolen, key = await master.node("n1"), new_key()
    forged = (
        issue_certificate("system:master:m9", public_key_of(key), stolen.key, ["orchestra.cluster"])
        + stolen.certificate
    )
    with pytest.raises(Unavailable):
        await master.client(Credentials(stolen.authorities, forged, key), retry_seconds=0).whoami()


async def test_a_revoked_masters_keys_open_nothing(master):
    key, between = new_key(), new_key()
    await master.owner.join_master("m2", public_key_of(key))
    (signer,) = (await master.owner.export_keyring()).authority_keys.values()
    authorities, node, ada = (
        await master.owner.authorities(),
        await master.node("n1"),
        await master.user("ada"),
    )
    chains = (
        issue_certificate("system:master:m2", public_key_of(key), signer, ["orchestra.cluster"]),
        issue_certificate("system:master:m1", public_key_of(key), between, ["orchestra.cluster"])
        + authority_certificate(public_key_of(between), signer),
    )
    thieves = [master.client(Credentials(authorities, chain, key)) for chain in chains]
    thieves.append(master.client(await master.bearer(await master.owner.create_token("default", "default"))))
    for thief in thieves:
        await thief.whoami()
    # That takes a master which is no member out of the record.
    await master.good("cluster rotate-secret-key")
    await master.good("revoke master/m2")
    for thief in thieves:
        with pytest.raises(Unauthorized):
            await thief.whoami()
    assert list(master.backend.gate.keys.trust.masters) == ["m1"]
    # Both know only the old authority.
    assert [(await master.client(each).whoami()).name for each in (node, ada)] == ["system:node:n1", "ada"]


async def test_a_token_ends_with_its_pod_or_account_and_keeps_to_its_audience(master):
    await master.good("create sa robot")
    await master.owner.create(samples.pod("p"))
    for account, options, ending in (("robot", {}, "sa robot"), ("default", {"pod": "p"}, "pod p")):
        token = await master.owner.create_token("default", account, audiences=["vault"], **options)
        assert (
            await master.owner.review_token(token, "vault")
        ).name == f"system:serviceaccount:default:{account}"
        with pytest.raises(Unauthorized, match="not for the audience"):
            await master.client(await master.bearer(token)).whoami()
        await master.good(f"delete {ending}")
        with pytest.raises(Unauthorized, match="has ended with its"):
            await master.owner.review_token(token, "vault")


async def test_a_join_token_gets_a_masters_name_only_if_it_was_made_for_it(tmp_path):
    # This master does not trust callers on its machine, so the test's joins are like those from elsewhere.
    async with secure_master(tmp_path) as master:
        owner = await master.user("owner", groups=["system:masters"])
    async with secure_master(tmp_path, "--trust-local=false", "--tls-san=box", owner=owner) as master:
        labeled = samples.node("labeled")
        labeled.metadata.labels[CONTROL_PLANE_LABEL] = ""
        await master.owner.create(labeled)
        await master.owner.join_master("m2", public_key_of(new_key()))
        for name in ("m1", "m2", "box", "labeled"):
            for options in ({}, {"description": name}, {"description": "other", "uses": 1}):
                with pytest.raises(CallError, match=f"--uses 1 --description {name}`"):
                    await master.node(name, await join_token(master, **options))
            token, key = await join_token(master, description=name, uses=1), new_key()
            await master.node(name, token, key)
            # The machine that has the name may repeat its call with any token.
            await master.node(name, await join_token(master), key)


@pytest.mark.parametrize("is_at_master", [True, False])
async def test_an_agent_behind_nat_gets_a_masters_name_only_on_that_masters_machine(
    master, tmp_path_factory, caplog, is_at_master
):
    port = master.address.rpartition(":")[2]
    join_string = (await master.owner.create_join_token()).join_string
    data_dir = str(tmp_path_factory.mktemp("agent"))
    relay = await asyncio.create_subprocess_exec(
        sys.executable, "-c", RELAY, port, port if is_at_master else "0", stdout=asyncio.subprocess.PIPE
    )
    try:
        address = f"127.0.0.2:{int(await relay.stdout.readline())}"
        arguments = JoinArguments(data_dir, "m1", address, join_string, "", only_own_master=False)
        code, message = await run_join_process(arguments)
        assert (code == JoinExitCode.JOINED, "master" in message) == (is_at_master, not is_at_master), message
    finally:
        if relay.returncode is None:
            relay.kill()
        await relay.communicate()
    # At the master's own port, the agent has found the local socket before its first call.
    assert ("refused a call" in caplog.text) != is_at_master


async def test_revoking_a_machine_replaces_the_session_keys_that_it_knew(master):
    async def keys():
        return read_session_keys(await master.owner.get(SECRET, *SESSION_KEYS_KEY))

    await master.good("sign-in enable --issuer https://127.0.0.1:1 --client-id orchestra --force")
    await master.owner.create(dashboard())
    first = await until(keys, retry_on=NotFound)
    await master.owner.create(protected("photos", "photos.org/ web"))
    call, _ = await session(
        master, await master.node("n1"), "n1", node_info={"kubeletVersion": REPORTED_VERSION}
    )
    received = bytearray()

    async def receive():
        while True:
            message = await call.read()
            received.extend(message.SerializeToString())
            if message.HasField("orders"):
                await call.write(agent.AgentMessage(applied={"sequence": message.orders.sequence}))

    receiving = asyncio.create_task(receive())
    await until(lambda: first.proxy_key in received)
    assert "session keys are replaced" in await master.good("revoke node/n1")
    with pytest.raises(CallError):
        await receiving
    second = await keys()
    assert second.proxy_key not in received
    assert (second.proxy_key == first.proxy_key, second.master_key == first.master_key) == (False, True)
    assert "revoked already" in (await master.run("revoke node/n1"))[2]
    second = await keys()
    assert "see `orchestra get nodes`" in (await master.run("revoke node/mistyped"))[2]
    assert await keys() == second

    await master.owner.join_master("m2", public_key_of(new_key()))
    await master.backend.gate.credential_cache.change_trust(
        lambda trust, _: trust.masters["m2"].hosts.append("192.0.2.2")
    )
    for name, labels in {"m2": {}, "beside": {CONTROL_PLANE_LABEL: ""}, "elsewhere": {}}.items():
        await master.node(name)
        node = samples.node(name)
        node.metadata.labels.update(labels)
        node.status.addresses.add(type="InternalIP", address="192.0.2.2")
        await master.owner.create(node)
        await master.owner.update(node, subresource="status")
    printed = await master.good("revoke master/m2")
    assert sorted(re.findall(r"node/(\S+) revoked", printed)) == ["beside", "m2"]
    assert "change the client secret" in printed
    third = await keys()
    assert not {third.proxy_key, third.master_key} & {second.proxy_key, second.master_key}
