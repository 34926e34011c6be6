"""The annotations of a workload that sleeps: their errors and their warnings."""

import pytest

from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.validation import validate_create, warnings_of
from orchestra.objects.validation.workload.scale_to_zero import parse_idle_ns
from orchestra.objects.workloads.scale_to_zero import ASLEEP, SLEEP_AFTER
from orchestra.pb import apps, batch, core
from tests.unit.control.controllers.cluster import deployment


def errors(annotations: dict[str, str], made=None) -> str:
    made = deployment("web") if made is None else made
    made.metadata.annotations.update(annotations)
    found = validate_create(with_defaults(made))
    return "; ".join(each.message for each in found if "orchestra.dev" in each.path)


@pytest.mark.parametrize(
    ("text", "seconds"), [("100ms", 0.1), ("1h30m", 5400), ("1d", 86400), ("1d1s", 86401)]
)
def test_idle_times(text, seconds):
    assert (parse_idle_ns(text), errors({SLEEP_AFTER: text})) == (seconds * 10**9, "")


@pytest.mark.parametrize("text", ["", "10", "ten", "10 m", "1d-1h", "d", "9999999d", "0", "-1m", "1ms"])
def test_bad_idle_times(text):
    assert errors({SLEEP_AFTER: text}).startswith(f'Invalid value: "{text}": must be')


def test_other_errors():
    assert "number of replicas" in errors({ASLEEP: "true"})
    made = apps.StatefulSet(spec={"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}})
    assert "would delete the set's claims" in errors({SLEEP_AFTER: "1m"}, made)


@pytest.mark.parametrize(
    ("made", "said"),
    [
        (
            apps.Deployment(
                metadata={"annotations": {SLEEP_AFTER: "1m", "a.io/sleep-after": "", "sleep": ""}}
            ),
            "",
        ),
        (apps.Deployment(metadata={"annotations": {"orchestra.io/sleepAfter": "1m"}}), "did you mean"),
        (apps.Deployment(metadata={"annotations": {"sleep-after": "1m"}}), "did you mean"),
        (apps.Deployment(metadata={"labels": {SLEEP_AFTER: "1m"}}), "of the Deployment itself"),
        (apps.Deployment(spec={"template": {"metadata": {"annotations": {SLEEP_AFTER: "1m"}}}}), "itself"),
        (core.Service(metadata={"annotations": {SLEEP_AFTER: "1m"}}), "the workload behind the Service"),
        (apps.DaemonSet(metadata={"annotations": {SLEEP_AFTER: "1m"}}), "of a Deployment, StatefulSet"),
        (batch.Job(metadata={"annotations": {SLEEP_AFTER: "1m"}}), "of a Deployment, StatefulSet"),
    ],
)
def test_warnings(made, said):
    assert [said in each.message for each in warnings_of(made)] == [True] * bool(said)
