"""The choice of victims, and preemption by the scheduler on a store in memory."""

import pytest

from orchestra.control.scheduling.algorithm.preemption import Occupant, choose_preemption
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.objects.kinds import POD
from orchestra.pb import core, meta, policy
from tests.conformance.place import SLEEP, container, is_deleting, message, names, pod
from tests.conformance.policies import budget
from tests.unit.apiserver.admission.test_plugins import priority_class
from tests.unit.control.scheduling.algorithm.test_cycle import cluster, node
from tests.unit.control.scheduling.making import HOST, ZONE, apart, near, shape, spread, zoned
from tests.unit.control.scheduling.test_scheduler import add_node, bound, refused, scheduling

ALLOWS_ONE = policy.PodDisruptionBudget(metadata={"uid": "1"}, status={"disruptionsAllowed": 1})
SPENT = policy.PodDisruptionBudget()


def of(name, cpu, priority=0, *budgets, ending=False):
    made = core.Pod(metadata={"uid": name}, spec={"priority": priority})
    return Occupant(made, PodShape(requests=(("cpu", cpu),)), ending, budgets)


@pytest.mark.parametrize(
    ("cpu", "nodes", "victims"),
    [
        (2, [[of("a", 2, 1), of("b", 2, 2)]], "a"),
        (3, [[of("a", 1, 1), of("b", 3, 2)]], "b"),
        (2, [[of("a", 2, 1, SPENT), of("b", 2, 2)]], "b"),
        (2, [[of("a", 2, 1), of("b", 2, 2, ending=True)]], "b"),
        (2, [[of("a", 2, 1, ALLOWS_ONE), of("b", 2, 2, ALLOWS_ONE)]], "a"),
        (4, [[of("a", 4, 2)], [of("b", 2), of("c", 2)]], "bc"),
        (4, [[of("a", 2), of("b", 2)], [of("c", 4)]], "c"),
        (4, [[of("a", 2, 0, ALLOWS_ONE), of("b", 2, 0, ALLOWS_ONE)], [of("c", 4, 9)]], "c"),
        (4, [[of("a", 4, -1)], [of("b", 4, ending=True)]], "b"),
        (4, [[of("a", 4, 0, SPENT)]], "a"),
        (5, [[of("a", 4)]], None),
    ],
)
def test_victims_on_full_nodes(cpu, nodes, victims):
    view, cycle = cluster(*(node(str(number), cpu="4m") for number in range(len(nodes))))
    for number, occupants in enumerate(nodes):
        for each in occupants:
            view.place(each.pod.metadata.uid, str(number), each.shape)
    found = choose_preemption(cycle, PodShape(requests=(("cpu", cpu),)), lambda name: nodes[int(name)])
    assert (found and "".join(each.pod.metadata.uid for each in found.victims)) == victims
    assert all(each.requested["cpu"] == 4 for each in view.nodes.values())


@pytest.mark.parametrize(
    ("wanting", "present", "victims"),
    [
        (shape("web", apart("db")), {"db": shape("db"), "log": shape("log")}, {"db"}),
        (shape("web"), {"db": shape("db", apart("web", ZONE)), "log": shape("log")}, {"db"}),
        (shape("web", spread("web", HOST)), {"old": shape("web"), "log": shape("log")}, {"old"}),
        (
            shape("web", near("db"), cpu="2"),
            {"db": shape("db", cpu="2"), "log": shape("log", cpu="2")},
            {"log"},
        ),
        (shape("web", near("db"), cpu="3"), {"db": shape("db", cpu="2")}, None),
        (shape("web", near("db"), cpu="3"), {"log": shape("log", cpu="2")}, None),
    ],
)
def test_victims_under_the_rules_of_affinity_and_spread(wanting, present, victims):
    view, cycle = zoned("a1", "b1")
    view.place("fixed", "b1", shape("fixed", apart("web"), cpu="4"))
    for uid, each in present.items():
        view.place(uid, "a1", each)
    before = cycle.choose(wanting)
    occupants = [Occupant(core.Pod(metadata={"uid": uid}), each) for uid, each in present.items()]
    found = choose_preemption(cycle, wanting, lambda name: occupants if name == "a1" else [])
    assert before.node is None
    assert (found and {each.pod.metadata.uid for each in found.victims}) == victims
    assert cycle.choose(wanting) == before


@pytest.mark.parametrize(
    ("wanting", "asked"), [(shape("web", apart("db", ZONE)), ["a2"]), (shape("web", cpu="99"), [])]
)
def test_the_search_leaves_out_nodes_where_no_eviction_can_help(wanting, asked):
    view, cycle = zoned("a1", "a2", "a3")
    view.place("db", "a2", shape("db"))
    seen = []
    assert choose_preemption(cycle, wanting, lambda name: seen.append(name) or []) is None
    assert seen == asked


async def add(objects, name, cpu, priority, outcome, policy="PreemptLowerPriority", **spec):
    class_ = priority_class(name, priority)
    class_.preemptionPolicy = policy
    await objects.create(class_)
    main = container(*SLEEP, resources={"requests": {"cpu": cpu}})
    await objects.create(message(pod(name, main, labels={"app": name}, priorityClassName=name, **spec)))
    return await outcome(objects, name)


async def ending(objects):
    return names([each for each in (await objects.list(POD)).items if is_deleting(each)])


async def end(objects, name):
    await objects.delete(POD, "default", name, meta.DeleteOptions(gracePeriodSeconds=0))


async def test_the_room_is_kept_for_the_highest_priority():
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await add(objects, "low", "600m", 0, bound)
        await add(objects, "equal", 1, 0, refused)
        await add(objects, "patient", 1, 1, refused, "Never")
        await add(objects, "elsewhere", 1, 9, refused, nodeSelector={"no": "such"})
        assert not await ending(objects)
        assert (await add(objects, "high", 1, 2, refused)).status.nominatedNodeName == "a"
        await add(objects, "small", "100m", 0, refused)
        await add(objects, "highest", 1, 3, refused)
        assert await ending(objects) == {"low"}
        await end(objects, "low")
        await bound(objects, "highest")


async def test_a_budget_is_broken_last():
    def ready(found):
        found.status.phase = "Running"
        found.status.conditions.add(type="Ready", status="True")

    async with scheduling() as (objects, _):
        await objects.create(message(budget(minAvailable=1)))
        await add_node(objects, "a", "2")
        await add(objects, "web", 1, 0, bound)
        await objects.mutate(POD, "default", "web", ready, subresource="status")
        await add(objects, "other", 1, 1, bound)
        await add(objects, "first", 1, 2, refused)
        assert await ending(objects) == {"other"}
        await add(objects, "second", 1, 2, refused)
        assert await ending(objects) == {"other", "web"}
