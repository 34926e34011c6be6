"""What agents are sent of NetworkPolicies, and in which order, by a hub on a store in memory."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import SystemClock
from orchestra.control.agents.feeds.policies import SWEEP_SECONDS
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.informers import Informers
from orchestra.master.tree.control_plane import add_feeds
from orchestra.objects.kinds import ENDPOINTS, NAMESPACE, NETWORK_POLICY, POD
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, discovery, meta
from tests.memory_store import MemoryStore
from tests.unit.objects.traffic.making import Receiver, labels_of, pod, policy

FROM_OPS = "{podSelector: {matchLabels: {app: db}}, ingress: [{from: [{namespaceSelector: {matchLabels: {team: ops}}}]}]}"


class Agent(Receiver):
    """`pods` has each order for a pod: its name, its label `app`, and the policies that had come before."""

    def __init__(self):
        super().__init__()
        self.pods = []

    async def run(self, hub, name):
        async def requests():
            yield agent.AgentMessage(register=agent.Register(name=name, instance="1"))
            await asyncio.Event().wait()

        async for sent in hub.Session(requests(), None):
            for order in (
                agent.MasterMessage.FromString(sent).orders.orders if isinstance(sent, bytes) else ()
            ):
                if order.object.HasField("policy"):
                    self.take(order.object.policy, order.removed)
                elif order.object.HasField("pod") and not order.removed:
                    its = order.object.pod.metadata
                    self.pods.append((its.name, its.labels.get("app"), sorted(self.policies)))


class Leader:
    def __init__(self, objects, tasks):
        self.objects, self.tasks, self.informers = objects, tasks, Informers(objects)
        self.recorder = EventRecorder(objects, "agent")
        self.hub = AgentHub(objects, self.informers, Liveness(), self.recorder)
        add_feeds(self.hub)
        tasks.start("informers", self.informers.run)

    async def connect(self, name):
        made = Agent()
        self.tasks.start(name, lambda: made.run(self.hub, name))
        await quiet()
        return made

    async def create(self, *objects):
        for obj in objects:
            await self.objects.create(obj)
            if isinstance(obj, core.Pod) and obj.status.podIP:
                await self.objects.mutate(
                    POD,
                    obj.metadata.namespace,
                    obj.metadata.name,
                    lambda fresh, obj=obj: fresh.status.MergeFrom(obj.status),
                    subresource="status",
                )

    async def label(self, kind, namespace, name, labels):
        await self.objects.mutate(
            kind, namespace, name, lambda fresh: fresh.metadata.labels.update(labels_of(labels))
        )


async def quiet():
    await asyncio.sleep(0.5)


@asynccontextmanager
async def leading(objects=None):
    objects = objects or ObjectStore(MemoryStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    async with Supervisor("test") as tasks:
        leader = Leader(objects, tasks)
        await leader.informers.wait_synced()
        leader.hub.start()
        yield leader
        leader.hub.stop()


@pytest.mark.parametrize("has_others", [False, True])
async def test_a_pod_waits_for_an_older_policy_although_the_cache_of_policies_lags(has_others):
    async with leading() as leader:
        n1 = await leader.connect("n1")
        await leader.create(*[policy("kube-system/other", "{}")] * has_others)
        await quiet()
        leader.informers._supervisor.cancel("informer/networkpolicies")
        await quiet()
        await leader.create(policy("default/p", FROM_OPS), pod("default/db", "app=db"))
        await asyncio.sleep(12)
        assert n1.pods == []
        leader.tasks.start("policies", leader.informers.of(NETWORK_POLICY).run)
        await quiet()
        assert n1.pods == [("db", "db", ["default/p"])]


async def test_without_policies_a_pod_is_not_held_back_and_asks_for_no_bookmark():
    async with leading() as leader:
        n1, policies = await leader.connect("n1"), leader.informers.of(NETWORK_POLICY)
        before = policies.revision
        await leader.create(pod("default/db", "app=db"))
        await quiet()
        assert (n1.pods, policies.revision) == ([("db", "db", [])], before)


async def test_a_new_label_arrives_after_the_policy_that_it_brings():
    async with leading() as leader:
        n1, n2 = await leader.connect("n1"), await leader.connect("n2")
        await leader.create(policy("default/p", FROM_OPS), pod("default/db", "app=new"))
        await quiet()
        await leader.label(POD, "default", "db", "app=db")
        await quiet()
        assert n1.pods == [("db", "new", []), ("db", "db", ["default/p"])]
        assert not n2.policies


async def test_groups_follow_namespaces_and_pods_and_go_with_the_last_pod():
    async with leading() as leader:
        n1, now = await leader.connect("n1"), meta.DeleteOptions(gracePeriodSeconds=0)
        await leader.create(
            policy("default/p", FROM_OPS),
            pod("default/db", "app=db"),
            pod("kube-system/one", "", "10.1.2.2", "n2"),
        )
        await quiet()
        assert n1.addresses == set()
        await leader.label(NAMESPACE, "", "kube-system", "team=ops")
        await leader.create(pod("kube-system/two", "", "10.1.2.3", "n2"))
        await quiet()
        assert n1.addresses == {"10.1.2.2", "10.1.2.3"}
        await leader.objects.delete(POD, "kube-system", "one", now)
        await leader.objects.delete(POD, "default", "db", now)
        await quiet()
        assert n1.addresses == {"10.1.2.3"}
        await asyncio.sleep(2 * SWEEP_SECONDS)
        assert (n1.policies, n1.groups) == ({}, {})


async def test_a_new_leaders_snapshot_has_policies_before_pods_and_the_last_policy_can_come_again():
    async with leading() as leader:
        await leader.label(NAMESPACE, "", "default", "team=ops")
        await leader.create(pod("default/db", "app=db", "10.1.1.2"), policy("default/p", FROM_OPS))
    async with leading(leader.objects) as leader:
        n1 = await leader.connect("n1")
        assert (n1.pods, n1.addresses) == ([("db", "db", ["default/p"])], {"10.1.1.2"})
        await leader.objects.delete(NETWORK_POLICY, "default", "p")
        await quiet()
        assert (n1.policies, n1.groups) == ({}, {})
        await leader.create(policy("default/q", FROM_OPS))
        await quiet()
        assert (list(n1.policies), n1.addresses) == (["default/q"], {"10.1.1.2"})


async def test_a_rule_for_port_443_follows_the_masters_but_no_slice_that_claims_to_be_theirs():
    async with leading() as leader:
        n1, client = await leader.connect("n1"), pod("default/c", "app=c", "10.244.1.2")
        metadata = {"namespace": "default", "name": "kubernetes"}
        subset = {"addresses": [{"ip": "192.168.1.1"}], "ports": [{"name": "https", "port": 7070}]}
        await leader.create(
            policy("default/p", "{policyTypes: [Egress], egress: [{ports: [{port: 443}]}]}"),
            client,
            core.Endpoints(metadata=metadata, subsets=[subset]),
            discovery.EndpointSlice(
                metadata=metadata | {"labels": {"kubernetes.io/service-name": "kubernetes"}},
                addressType="IPv4",
                endpoints=[{"addresses": ["192.168.1.3"]}],
                ports=[{"name": "https", "port": 7070}],
            ),
        )

        async def reached():
            await quiet()
            return [n for n in (1, 2, 3) if n1.allows(client, "egress", f"192.168.1.{n}", "TCP", 7070)]

        def move(live):
            live.subsets[0].addresses[0].ip = "192.168.1.2"

        assert await reached() == [1]
        await leader.objects.mutate(ENDPOINTS, "default", "kubernetes", move)
        assert await reached() == [2]
