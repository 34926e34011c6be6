"""What an agent's events refer to, and their size."""

from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.pods.event_builder import build_event


def pod() -> core.Pod:
    found = core.Pod()
    found.metadata.name, found.metadata.namespace, found.metadata.uid = "p", "default", "u"
    found.spec.containers.add(name="a")
    found.spec.initContainers.add(name="i")
    found.spec.ephemeralContainers.add().ephemeralContainerCommon.name = "e"
    return found


def test_an_event_names_its_container() -> None:
    said = [build_event(pod(), RecordEvent("Warning", "Unhealthy", "no", name), "n1") for name in "aie"]
    assert [event.involvedObject.fieldPath for event in said] == [
        "spec.containers{a}", "spec.initContainers{i}", "spec.ephemeralContainers{e}",
    ]  # fmt: skip


def test_a_long_message_is_cut() -> None:
    said = build_event(pod(), RecordEvent("Warning", "Unhealthy", "x" * 9_000, "a"), "n1")
    assert said.message == "x" * 1024
