"""The token that a node gets with the order of a new pod."""

import pytest

from orchestra.base.errors import Unauthorized
from orchestra.objects.pods.token_volume import for_agent
from orchestra.pb import admissionregistration, core
from orchestra.pb import agent_v1_pb2 as agent
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.tokens.node_tokens import NodeTokens
from orchestra_agent.volumes.tokens.pod_tokens import PodTokens
from tests.integration.access.test_node_identity import dial, identity_at
from tests.integration.access.test_stolen_machines import session
from tests.unit.store import samples
from tests.waiting import until


async def open_session(master, credentials, **register):
    await master.owner.apply(core.ServiceAccount(metadata={"name": "default", "namespace": "default"}))
    call, _ = await session(master, credentials, "n1", **register)
    await call.write(agent.AgentMessage(applied=agent.Applied(sequence=(await call.read()).orders.sequence)))
    return call


async def order_of(master, call, name, **spec):
    pod = samples.pod(name)
    pod.spec.MergeFrom(core.PodSpec(nodeName="n1", tolerations=[{"operator": "Exists"}], **spec))
    await master.owner.create(pod)
    return await next_order(call, name)


async def next_order(call, name):
    while True:
        for order in (await call.read()).orders.orders:
            if order.object.pod.metadata.name == name:
                return order


@pytest.mark.parametrize("is_relayed", [False, True])
async def test_a_new_pod_brings_a_token_that_ends_with_the_pod_and_with_the_node(master, is_relayed):
    node = await master.node("n1")
    if is_relayed:
        # A master that relays a session acts as the node, and does not show its credential.
        relay = await master.user("relay", groups=["system:masters"])
        node = relay._replace(as_user="system:node:n1", as_groups=("system:nodes",))
    call = await open_session(master, node)
    one, other = [
        master.client(await master.bearer((await order_of(master, call, name)).token)) for name in "ab"
    ]
    assert "system:serviceaccount:default:default" in str(await one.whoami())
    await master.owner.delete("pod", "default", "a", grace_seconds=0)
    with pytest.raises(Unauthorized):
        await until(one.whoami, lambda _: False)
    await other.whoami()
    await master.good("revoke node/n1")
    with pytest.raises(Unauthorized):
        await other.whoami()


async def test_no_token_comes_unasked_or_past_a_webhook(master):
    node = await master.node("n1")
    call = await open_session(master, node)
    assert not (await order_of(master, call, "unmounted", automountServiceAccountToken=False)).token
    account = await master.owner.create(core.ServiceAccount(metadata={"name": "gone"}))
    unbound = samples.pod("no-account")
    unbound.spec.MergeFrom(core.PodSpec(serviceAccountName="gone", schedulingGates=[{"name": "held"}]))
    unbound.spec.tolerations.add(operator="Exists")
    await master.owner.create(unbound)
    await master.owner.delete("serviceaccount", "default", account.metadata.name)
    await master.owner.patch("pod", "default", "no-account", {"spec": {"schedulingGates": None}}, "merge")
    assert not (await next_order(call, "no-account")).token
    for resource, is_sent in (("secrets", True), ("serviceaccounts/token", False)):
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": [resource]}
        webhook = {
            "name": "a.example.com",
            "clientConfig": {"url": "https://127.0.0.1:1"},
            "rules": [{"operations": ["CREATE"], "rule": rule}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        await master.owner.apply(
            admissionregistration.ValidatingWebhookConfiguration(metadata={"name": "w"}, webhooks=[webhook])
        )
        assert bool((await order_of(master, call, f"p{len(resource)}")).token) == is_sent


async def test_an_agent_mounts_the_offered_token_without_a_call(master, tmp_path):
    identity = identity_at(tmp_path)
    await dial(identity, master)
    identity.calls = None
    pod, node = for_agent(await master.owner.create(samples.pod("p"))), NodeTokens(identity)
    node.offer(pod.metadata.uid, "offered")
    tokens = PodTokens(pod, node, PodDirectory(tmp_path / "p"), "", pytest.fail, pytest.fail)
    tokens.start()
    await until(tokens.first_attempt_done.is_set)
    assert (tokens.folder / "token").read_text() == "offered"
    tokens.remove()


async def test_the_renewal_of_a_pods_tokens_goes_on_after_a_crash(master, tmp_path):
    identity = identity_at(tmp_path)
    await dial(identity, master)
    identity.calls = None
    pod, node = for_agent(await master.owner.create(samples.pod("p"))), NodeTokens(identity)
    node.offer(pod.metadata.uid, "first")
    errors = [RuntimeError("boom")]

    def addresses_for_pod(addresses):
        if errors:
            node.offer(pod.metadata.uid, "second")
            raise errors.pop()
        return addresses

    directory = PodDirectory(tmp_path / "p")
    tokens = PodTokens(pod, node, directory, "", pytest.fail, pytest.fail, addresses_for_pod)
    tokens.start()
    await until(lambda: tokens.folder)
    assert (tokens.folder / "token").read_text() == "second"
    tokens.remove()
