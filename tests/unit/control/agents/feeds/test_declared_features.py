"""An agent gets no new pod that needs a feature which it does not declare."""

import asyncio
import contextlib

import pytest

from orchestra.objects.kinds import NODE
from orchestra.objects.nodes.declared_features import DECLARED_FEATURES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from tests.unit.control.agents.leaders import quiet, running


class PodListener:
    """An agent that records the names of the pods that it gets."""

    def __init__(self, hub, **abilities):
        self.pods = set()
        self._register = wire.Register(name="n1", instance="1", **abilities)
        self._task = asyncio.create_task(self._run(hub))

    async def disconnect(self):
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _requests(self):
        yield wire.AgentMessage(register=self._register)
        await asyncio.Event().wait()

    async def _run(self, hub):
        async with contextlib.aclosing(hub.Session(self._requests(), None)) as session:
            async for sent in session:
                if isinstance(sent, bytes):
                    orders = wire.MasterMessage.FromString(sent).orders.orders
                    self.pods.update(
                        each.object.pod.metadata.name for each in orders if each.object.HasField("pod")
                    )


def pod(name):
    spec = {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}
    return core.Pod(metadata={"namespace": "default", "name": name}, spec=spec)


@pytest.mark.parametrize(("features", "sent"), [(DECLARED_FEATURES, {"needy"}), ((), set())])
async def test_a_pod_that_names_its_node_waits_for_an_agent_with_its_features(features, sent):
    async with running() as cluster:
        needy = pod("needy")
        container = needy.spec.containers[0]
        container.restartPolicy = "Never"
        container.restartPolicyRules.add(
            action="RestartAllContainers", exitCodes={"operator": "In", "values": [42]}
        )
        for each in (needy, pod("plain")):
            await cluster.objects.create(each)
        agent = PodListener(await cluster.leader(), declared_features=features)
        cluster.agents.append(agent)
        await quiet()
        assert agent.pods == {"plain", *sent}
        assert (await cluster.objects.get(NODE, "", "n1")).status.declaredFeatures == sorted(features)
