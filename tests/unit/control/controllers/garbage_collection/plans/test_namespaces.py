"""The steps of a namespace's deletion."""

import pytest

from orchestra.control.controllers.garbage_collection.plans import namespaces
from orchestra.control.controllers.garbage_collection.plans.namespaces import NamespaceObserved, NamespacePlan
from orchestra.objects.kinds import DEPLOYMENT, POD, SERVICE, Kind
from orchestra.pb import core


@pytest.mark.parametrize(
    ("leaving", "counts", "expected"),
    [
        (False, {POD: 1}, NamespacePlan()),
        (True, {POD: 2, SERVICE: 1}, NamespacePlan(delete=(POD,))),
        (True, {SERVICE: 1, DEPLOYMENT: 1}, NamespacePlan(delete=(SERVICE, DEPLOYMENT))),
        (True, {}, NamespacePlan(finalize=True)),
    ],
)
def test_plan(leaving: bool, counts: dict[Kind, int], expected: NamespacePlan) -> None:
    made = core.Namespace()
    made.spec.finalizers.append("kubernetes")
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    assert namespaces.plan(NamespaceObserved(made, counts)) == expected


def test_conditions_say_what_the_deletion_waits_for_and_since_when() -> None:
    made, held = core.Namespace(), core.Pod(metadata={"finalizers": ["example.com/hold"]})
    made.status.conditions.extend(namespaces.conditions(made, {POD: [held, core.Pod()], SERVICE: []}, 10**9))
    assert [(each.type, each.message) for each in made.status.conditions if each.status == "True"] == [
        ("NamespaceContentRemaining", "Some resources are remaining: pods. has 2 resource instances"),
        (
            "NamespaceFinalizersRemaining",
            "Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances",
        ),
    ]
    later = namespaces.conditions(made, {POD: [core.Pod()]}, 5 * 10**9)
    assert [(each.status, each.lastTransitionTime.seconds) for each in later[2:]] == [
        ("False", 1),
        ("True", 1),
        ("False", 5),
    ]
