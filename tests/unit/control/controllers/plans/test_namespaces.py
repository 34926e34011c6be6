"""The steps of a namespace's deletion."""

import pytest

from orchestra.control.controllers.plans import namespaces
from orchestra.control.controllers.plans.namespaces import NamespaceObserved, NamespacePlan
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
