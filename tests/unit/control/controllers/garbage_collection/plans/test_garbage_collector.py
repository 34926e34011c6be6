"""What becomes of dependents and owners."""

from collections.abc import Callable

import pytest

from orchestra.control.controllers.garbage_collection.plans import garbage_collector as plans
from orchestra.control.controllers.garbage_collection.plans.garbage_collector import (
    DependentObserved,
    DependentPlan,
    OwnerPlan,
    OwnerState,
)
from orchestra.pb import core

FOREGROUND = ("foregroundDeletion",)
P, A, W = OwnerState.PRESENT, OwnerState.ABSENT, OwnerState.WAITING


def pod(*owners: str, name: str = "p", finalizers: tuple[str, ...] = (), leaving: bool = False,
        blocking: bool = True) -> core.Pod:  # fmt: skip
    made = core.Pod()
    made.metadata.name, made.metadata.uid = name, f"{name}-uid"
    made.metadata.finalizers.extend(finalizers)
    for uid in owners:
        made.metadata.ownerReferences.add(kind="ReplicaSet", apiVersion="apps/v1", name=uid, uid=uid,
                                          blockOwnerDeletion=blocking)  # fmt: skip
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    return made


@pytest.mark.parametrize(
    ("obj", "owners", "dependents", "expected"),
    [
        (pod(), {}, False, DependentPlan()),
        (pod("a"), {"a": P}, False, DependentPlan()),
        (pod("a"), {}, False, DependentPlan()),
        (pod("a"), {"a": A}, False, DependentPlan(delete="Background")),
        (pod("a", "b"), {"a": A, "b": P}, False, DependentPlan(remove_owners=frozenset("a"))),
        (pod("a", "b"), {"a": W, "b": P}, False, DependentPlan(remove_owners=frozenset("a"))),
        (pod("a", "b"), {"a": A, "b": A}, False, DependentPlan(delete="Background")),
        (pod("a"), {"a": W}, False, DependentPlan(delete="Background")),
        (pod("a"), {"a": W}, True, DependentPlan(delete="Foreground")),
        (pod("a", finalizers=("orphan",)), {"a": A}, False, DependentPlan(delete="Orphan")),
        (pod("a", finalizers=("foregroundDeletion",)), {"a": A}, False, DependentPlan(delete="Foreground")),
        (pod("a", leaving=True), {"a": A}, False, DependentPlan()),
    ],
)
def test_dependents(
    obj: core.Pod, owners: dict[str, OwnerState], dependents: bool, expected: DependentPlan
) -> None:
    assert plans.plan_dependent(DependentObserved(obj, owners, dependents)) == expected


def owned(*objects: core.Pod) -> Callable[[str], list[core.Pod]]:
    """Finds the dependents of an owner among these objects."""

    def dependents_of(uid: str) -> list[core.Pod]:
        return [obj for obj in objects if uid in {owner.uid for owner in obj.metadata.ownerReferences}]

    return dependents_of


def test_owners() -> None:
    def planned(owner: core.Pod, *dependents: core.Pod) -> OwnerPlan:
        return plans.plan_owner(owner, dependents, owned(*dependents))

    child = pod("o-uid", name="c")
    assert planned(pod(name="o", finalizers=("orphan",)), child).finish == ""
    orphaning = planned(pod(name="o", finalizers=("orphan",), leaving=True), child)
    assert (orphaning.orphan, orphaning.finish) == ((child,), "orphan")
    waiting = pod(name="o", finalizers=FOREGROUND, leaving=True)
    assert planned(waiting, child).finish == ""
    assert planned(waiting, child).queue == (child,)
    assert planned(waiting, pod("o-uid", name="c", blocking=False)).finish == "foregroundDeletion"
    assert planned(waiting).finish == "foregroundDeletion"
    # A dependent that waits itself is not queued, but still blocks.
    child_waits = pod("o-uid", name="c", finalizers=FOREGROUND, leaving=True)
    assert planned(waiting, child_waits) == OwnerPlan()


@pytest.mark.parametrize("size", [1, 2, 3, 7])
def test_a_cycle_of_waiting_owners_is_broken(size: int) -> None:
    ring = [
        pod(f"p{(n - 1) % size}-uid", name=f"p{n}", finalizers=FOREGROUND, leaving=True) for n in range(size)
    ]
    # Owned by the ring, but no part of it.
    beside = pod("p0-uid", name="beside", finalizers=FOREGROUND, leaving=True)
    below = pod("beside-uid", name="below")
    dependents_of = owned(*ring, beside, below)
    assert all(plans.in_cycle(obj, dependents_of) for obj in ring)
    assert not plans.in_cycle(beside, dependents_of)
    plan = plans.plan_owner(ring[0], dependents_of("p0-uid"), dependents_of)
    assert plan == OwnerPlan(finish="foregroundDeletion")
    # While one of them does not wait, it can be deleted.
    ring[-1].metadata.ClearField("deletionTimestamp")
    assert not any(plans.in_cycle(obj, dependents_of) for obj in ring)
