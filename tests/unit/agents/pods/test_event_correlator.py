"""Repeated events, what they refer to, and their size."""

from orchestra.base.clock import SystemClock
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pods.event_correlator import EventCorrelator


def pod() -> core.Pod:
    found = core.Pod()
    found.metadata.name, found.metadata.namespace, found.metadata.uid = "p", "default", "u"
    found.spec.containers.add(name="a")
    found.spec.initContainers.add(name="i")
    found.spec.ephemeralContainers.add().ephemeralContainerCommon.name = "e"
    return found


def test_events_are_counted_per_container() -> None:
    correlator = EventCorrelator("n1", SystemClock())
    said = [correlator.event(pod(), RecordEvent("Warning", "Unhealthy", "no", name)) for name in "aaie"]
    assert [event.count for event in said] == [1, 2, 1, 1]
    assert [event.involvedObject.fieldPath for event in said[1:]] == [
        "spec.containers{a}", "spec.initContainers{i}", "spec.ephemeralContainers{e}",
    ]  # fmt: skip


def test_a_long_message_is_cut() -> None:
    said = EventCorrelator("n1", SystemClock()).event(
        pod(), RecordEvent("Warning", "Unhealthy", "x" * 9_000, "a")
    )
    assert said.message == "x" * 1024
