"""Which failed pods make the scheduler avoid their node."""

from orchestra.control.scheduling.model.pod_states import FAILURE_PENALTY_NS, failure_penalty_ns
from orchestra.pb import core


def test_a_pod_that_fails_because_it_was_deleted_does_not_count_against_its_node():
    pod = core.Pod(
        metadata={"creationTimestamp": {"seconds": 1}}, spec={"nodeName": "n1"}, status={"phase": "Failed"}
    )
    assert failure_penalty_ns(pod, 10**9) == FAILURE_PENALTY_NS
    pod.metadata.deletionTimestamp.seconds = 31
    assert failure_penalty_ns(pod, 10**9) == 0
