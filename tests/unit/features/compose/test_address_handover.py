"""A pod gets its predecessor's address only when no node still grants that address more than the pod may do."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.base.errors import BadRequest
from orchestra.control.agents.address_handover import hand_over
from orchestra.features.compose.networks.pods import NETWORK_LABEL_PREFIX
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.network import network_identity
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from tests.unit.control.agents.leaders import quiet, running
from tests.unit.objects.traffic.making import policy

ADDRESS = "10.9.0.7"
ADMIN = {"role": "admin", "orchestra.dev/config-hash": "1"}


class Scene:
    """The pod `old` runs on n0. A policy on n1 admits the pods with some of its labels."""

    def __init__(self, made, hub):
        self.objects, self.hub, self.agents = made.objects, hub, made.agents
        # For each request to forget addresses: the node, and whether the leader still knew their owner.
        self.asked = []
        for agent in self.agents:
            agent.on_measure = self._confirm

    def _confirm(self, node, measure):
        assert measure.forget_addresses == [ADDRESS]
        self.asked.append((node, self.hub.policies.owner_of_address(ADDRESS) is not None))
        self.hub.usage_queries.answered(wire.UsageReport(id=measure.id))

    async def add_pod(self, name, node, labels, address):
        spec = {"nodeName": node, "containers": [{"name": "main", "command": ["true"]}]}
        metadata = {"namespace": "default", "name": name, "labels": labels}
        metadata["annotations"] = {DOCKER_OPTIONS: '{"main": {}}'}
        await self.objects.create(core.Pod(metadata=metadata, spec=spec))
        await self.set_status(name, podIP=address)

    async def set_status(self, name, **fields):
        status = core.PodStatus(**fields)
        await self.objects.mutate(
            POD, "default", name, lambda pod: pod.status.MergeFrom(status), subresource="status"
        )

    async def hand_over(self, labels, address=ADDRESS):
        old = network_identity(await self.objects.get(POD, "default", "old"))
        new = network_identity(core.Pod(metadata={"namespace": "default", "labels": labels}))
        request = wire.AddressHandover(node="n0", addresses=[address], predecessor=old, successor=new)
        return await hand_over(self.hub, request)


@asynccontextmanager
async def scene(admitted="{role: admin}"):
    async with running() as made:
        spec = {"podCIDR": "10.9.0.0/24", "podCIDRs": ["10.9.0.0/24"]}
        await made.objects.create(core.Node(metadata={"name": "n0"}, spec=spec))
        hub = await made.leader()
        await made.connect(hub, 3)
        found = Scene(made, hub)
        rule = f"{{from: [{{podSelector: {{matchLabels: {admitted}}}}}]}}"
        await made.objects.create(
            policy("default/db", f"{{podSelector: {{matchLabels: {{app: db}}}}, ingress: [{rule}]}}")
        )
        await found.add_pod("db", "n1", {"app": "db"}, "10.9.1.2")
        await found.add_pod("old", "n0", ADMIN, ADDRESS)
        await quiet()
        assert (await made.objects.get(NODE, "", "n0")).spec.podCIDRs == ["10.9.0.0/24"]
        yield found


async def test_nothing_waits_if_no_policy_tells_the_pods_apart():
    async with scene() as found:
        await found.agents[1].disconnect()
        began = asyncio.get_running_loop().time()
        assert await found.hand_over(ADMIN | {"orchestra.dev/config-hash": "2"}) == ""
        assert (asyncio.get_running_loop().time(), found.asked) == (began, [])


@pytest.mark.parametrize("admitted", ["{role: admin}", '{orchestra.dev/config-hash: "1"}'])
async def test_the_nodes_that_grant_more_confirm_after_the_predecessor_has_ended(admitted):
    async with scene(admitted) as found:
        verdict = asyncio.create_task(found.hand_over({"orchestra.dev/config-hash": "2"}))
        await asyncio.sleep(1)
        assert not verdict.done()
        await found.set_status("old", phase="Succeeded")
        assert await verdict == ""
        assert found.asked == [("n1", False)]


@pytest.mark.parametrize("fault", ["disconnected", "stalled", "failing"])
async def test_a_node_that_does_not_confirm_costs_the_address(fault):
    async with scene() as found:
        agent = found.agents[1]
        if fault == "disconnected":
            await agent.disconnect()
        elif fault == "stalled":
            agent.reading.clear()
        else:
            agent.on_measure = lambda node, measure: None
        await found.set_status("old", phase="Succeeded")
        assert (await found.hand_over({})).startswith("the node n1 has not confirmed")


async def test_the_nodes_on_a_compose_network_confirm_that_the_pod_has_left_it():
    async with scene("{role: other}") as found:
        network = {NETWORK_LABEL_PREFIX + "back": "true"}
        await found.add_pod("peer", "n2", network | {PROJECT_LABEL: "shop"}, "10.9.2.2")
        await found.objects.mutate(POD, "default", "old", lambda pod: pod.metadata.labels.update(network))
        await found.set_status("old", phase="Succeeded")
        await quiet()
        assert (await found.hand_over(network), found.asked) == ("", [])
        assert (await found.hand_over({}), found.asked) == ("", [("n2", False)])


@pytest.mark.parametrize("address", ["10.9.1.2", "db"])
async def test_a_node_hands_over_only_its_own_addresses(address):
    async with scene() as found:
        with pytest.raises(BadRequest):
            await found.hand_over({}, address)
