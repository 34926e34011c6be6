"""What the agent knows of its pods' policies before and after a master has sent them."""

import pytest

from orchestra.objects.traffic.compiling import compile_policy
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import policies_v1_pb2 as wire
from orchestra_agent.network.policies.gate import PolicyGate
from tests.unit.agents.network.samples import LAYOUT
from tests.unit.objects.traffic.making import pod, policy


def labelled(labels):
    made = pod("a/web", labels)
    made.metadata.uid = "web"
    return made


def selecting(app):
    compiled = compile_policy(policy(f"a/{app}", {"podSelector": {"matchLabels": {"app": app}}}))
    return {"object": {"policy": wire.Piece(policy=compiled.policy).SerializeToString()}}


@pytest.mark.parametrize(
    ("stored", "was_selected"), [(None, False), (b"", True)], ids=["damaged", "not saved"]
)
async def test_a_pod_waits_for_a_master_if_its_policies_are_lost(stored, was_selected):
    gate = PolicyGate()
    await gate.open(stored, [])
    gate.add_pod(labelled(""))
    with pytest.raises(OSError, match="waits for a master"):
        await gate.enforce("web", was_selected=was_selected)
    gate.start_list()
    await gate.handle(agent.Orders(synced=True))
    await gate.enforce("web", was_selected=was_selected)


async def test_labels_and_policies_that_changed_while_the_agent_was_away_take_effect_together():
    gate = PolicyGate()
    await gate.open(agent.Orders(orders=[selecting("old")]).SerializeToString(), [])
    gate.add_pod(labelled("app=old"))
    gate.start_list()
    for orders in (
        agent.Orders(orders=[{"object": {"pod": labelled("app=new")}}]),
        agent.Orders(orders=[selecting("new")], synced=True),
    ):
        await gate.handle(orders)
        assert gate.selects("web")
    await gate.handle(agent.Orders(orders=[{"object": {"pod": labelled("app=old")}}]))
    assert not gate.selects("web")


async def test_a_deleted_pod_that_still_runs_keeps_its_policies_when_the_layout_changes():
    gate = PolicyGate()
    web = labelled("app=web")
    gate.add_pod(web)
    await gate.handle(agent.Orders(orders=[selecting("web")]))
    await gate.handle(agent.Orders(orders=[{"object": {"pod": web}, "removed": True}]))
    await gate.handle(agent.Orders(orders=[{**selecting("web"), "removed": True}]))
    assert gate.selects("web")
    await gate.use(LAYOUT)
    assert gate.selects("web")
    # A master that sends the pod again also sends all policies that select it.
    await gate.handle(agent.Orders(orders=[{"object": {"pod": web}}]))
    assert not gate.selects("web")
