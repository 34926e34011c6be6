"""Decisions that pause, the memory of hopeless nodes, and the pace of retries. These tests count work."""

from dataclasses import replace

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling import placement
from orchestra.control.scheduling.algorithm.preemption import why_preemption_cannot_help
from orchestra.control.scheduling.algorithm.queue import RETRIES_PER_SECOND, SchedulingQueue
from orchestra.control.scheduling.algorithm.resource_fit import NodeReasons
from orchestra.control.scheduling.model.pod_shape import as_placed, shape_of
from orchestra.control.scheduling.model.work_budget import DecisionPaused
from orchestra.objects.pods.placement import pin_to_node
from tests.unit.control.scheduling.algorithm.test_preemption import add
from tests.unit.control.scheduling.making import ZONE, apart, in_zone, labelled, shape, spread, zoned
from tests.unit.control.scheduling.test_scheduler import add_node, bound, refused, scheduling

NAMES = [f"{zone}{number}" for zone in "ab" for number in range(20)]


def filled():
    view, cycle = zoned(*NAMES)
    for number, name in enumerate(NAMES[:-3]):
        view.place(name, name, shape("db", labels={"index": str(number)}, cpu="1"))
    return view, cycle


@pytest.mark.parametrize(
    "wanting",
    [
        shape("web", apart("db")),
        shape("web", apart("db", ZONE)),
        shape("db", spread("db")),
        shape("web", cpu="9"),
    ],
)
def test_a_decision_that_pauses_while_the_cluster_changes_ends_like_one_that_does_not(wanting):
    (view, cycle), (plain_view, plain) = filled(), filled()
    for pauses in range(200):
        try:
            with view.node_index.work_budget.limited(20):
                decision = cycle.choose(wanting)
            break
        except DecisionPaused:
            for each in (view, plain_view) if pauses < 12 else ():
                each.release(NAMES[pauses])
                each.place(f"new-{pauses}", NAMES[-1 - pauses], shape("db"))
                each.set_node(in_zone(f"a{100 + pauses}"))
    assert 5 < pauses < 199
    assert decision.reasons == plain.choose(wanting).reasons
    assert [each.name for each in cycle.best_nodes(wanting)] == [
        each.name for each in plain.best_nodes(wanting)
    ]


def test_only_changed_nodes_are_evaluated_again_for_a_preemption():
    view, _ = zoned(*NAMES)
    wanting, evaluated = replace(shape("web", cpu="3"), priority=5), []
    for name in NAMES:
        view.place(f"high-{name}", name, replace(shape("db", cpu="2"), priority=9))
        view.place(f"low-{name}", name, shape("log", cpu="2"))
    hopeless = NodeReasons(
        view, lambda node: evaluated.append(node.name) or why_preemption_cannot_help(view, wanting, node), 1
    )
    assert hopeless.current() == {"Insufficient cpu": view.node_index.all}
    evaluated.clear()
    view.release("high-a3")
    assert hopeless.current() == {"Insufficient cpu": view.node_index.all ^ view.nodes["a3"].bit}
    assert evaluated == ["a3"]


async def test_a_scheduler_that_pauses_at_every_step_still_preempts(monkeypatch):
    monkeypatch.setattr(placement, "WORK_BUDGET_UNITS", 1)
    async with scheduling() as (objects, _):
        for name in "abc":
            await add_node(objects, name)
        for number in range(3):
            await add(objects, f"low-{number}", "1", number, bound)
        await add(objects, "large", "2", 9, refused)
        await add(objects, "high", "1", 9, refused)
        assert (await refused(objects, "high")).status.nominatedNodeName == (
            await bound(objects, "low-0")
        ).spec.nodeName


def test_many_parked_pods_are_retried_at_a_pace_and_the_highest_priority_first():
    queue = SchedulingQueue()
    for number in range(3000):
        queue.add(str(number), int(number == 2999))
    for key in sorted(iter(lambda: queue.pop(0), None), key=int):
        queue.failed(key, 0, unschedulable=True)
    queue.retry_unschedulable(now_ns := NS_PER_SECOND)
    tried = list(iter(lambda: queue.pop(now_ns), None))
    assert len(tried) == 5 * RETRIES_PER_SECOND + 1
    assert queue.pop(queue.next_ns()) == "2999"
    while len(tried) < 2999:
        now_ns = queue.next_ns()
        tried += iter(lambda: queue.pop(now_ns), None)  # noqa: B023
    assert now_ns <= 11 * NS_PER_SECOND


def test_a_queue_that_nobody_pops_keeps_nothing_of_removed_pods():
    queue = SchedulingQueue()
    queue.add("waiting")
    for number in range(1000):
        queue.add(str(number))
        queue.remove(str(number))
    assert len(queue._active) < 100
    assert queue.pop(0) == "waiting"


def test_the_placed_pods_of_a_daemon_set_share_one_shape():
    pods = [labelled("daemon"), labelled("daemon")]
    for pod, node in zip(pods, "ab", strict=True):
        pin_to_node(pod.spec, node)
    assert as_placed(shape_of(pods[0])) is as_placed(shape_of(pods[1]))
