"""Which pods the pod garbage collector removes."""

import pytest

from orchestra.control.controllers.garbage_collection.plans.pod_garbage_collector import (
    FinishedPods,
    garbage_reason,
)
from orchestra.pb import core


def pod(name: str = "p", *, leaving: bool = False, node: str = "", phase: str = "Running",
        created: int = 0) -> core.Pod:  # fmt: skip
    made = core.Pod()
    made.metadata.name = name
    made.metadata.creationTimestamp.seconds = created
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
        made.metadata.deletionGracePeriodSeconds = 30
    made.spec.nodeName = node
    made.status.phase = phase
    return made


@pytest.mark.parametrize(
    ("made", "node_exists", "garbage"),
    [
        (pod(node="n1"), True, False), (pod(node="gone"), False, True), (pod(), False, False),
        (pod(leaving=True), False, True), (pod(node="n1", leaving=True), True, False),
    ],
)  # fmt: skip
def test_pods_that_no_agent_will_finish(made: core.Pod, node_exists: bool, garbage: bool) -> None:
    assert bool(garbage_reason(made, node_exists)) is garbage


def test_the_oldest_finished_pods_are_surplus() -> None:
    made = [pod(f"p{i}", phase="Succeeded", created=9 - i) for i in range(4)] + [pod("alive")]
    finished = FinishedPods(2)
    assert [finished.changed(None, each) for each in made] == [False, False, True, True, False]
    assert [name for _, name in finished.surplus(9)] == ["p3", "p2"]
    assert finished.changed(made[3], None)
    assert [name for _, name in finished.surplus(9)] == ["p2"]
