"""An agent without DRA gets no new pod with ResourceClaims, which it would run without their devices."""

import asyncio
import contextlib

import pytest

from orchestra.objects.kinds import POD
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from tests.unit.control.agents.leaders import quiet, running


class PodListener:
    """An agent that records the names of the pods that it gets."""

    def __init__(self, hub, *, prepares_claims):
        self.pods = set()
        self._register = wire.Register(name="n1", instance="1", prepares_claims=prepares_claims)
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


def pod(name, *, has_claim=True):
    claims = [{"name": "x", "resourceClaimName": "c"}] if has_claim else []
    spec = {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}], "resourceClaims": claims}
    return core.Pod(metadata={"namespace": "default", "name": name}, spec=spec)


def mark_started(stored):
    stored.status.startTime.seconds = 1


@pytest.mark.parametrize(("prepares_claims", "with_claims"), [(True, {"early", "late"}), (False, set())])
async def test_only_an_agent_that_prepares_claims_gets_new_pods_with_claims(prepares_claims, with_claims):
    async with running() as cluster:
        for each in (pod("early"), pod("started"), pod("plain", has_claim=False)):
            await cluster.objects.create(each)
        await cluster.objects.mutate(POD, "default", "started", mark_started, subresource="status")
        agent = PodListener(await cluster.leader(), prepares_claims=prepares_claims)
        cluster.agents.append(agent)
        await quiet()
        await cluster.objects.create(pod("late"))
        await quiet()
        assert agent.pods == {"plain", "started", *with_claims}
