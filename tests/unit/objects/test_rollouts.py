"""Update strategies of DaemonSets, and when their rollouts and those of StatefulSets are complete."""

import pytest

from orchestra.objects import intstr
from orchestra.objects.kinds import DAEMON_SET
from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.objects.strategies.daemon_set import STRATEGY
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.revisions import REVISION, revision_of
from orchestra.objects.workloads.rollouts import progress_of, rollout_status
from orchestra.pb import apps
from tests.unit.store import samples


def rolling(unavailable, surge):
    made = samples.sample(DAEMON_SET, "d")
    made.spec.updateStrategy.rollingUpdate.maxUnavailable.CopyFrom(intstr.of(unavailable))
    made.spec.updateStrategy.rollingUpdate.maxSurge.CopyFrom(intstr.of(surge))
    STRATEGY.set_defaults(made)
    return made


def refused(obj):
    errors = FieldErrors()
    STRATEGY.validate(errors, obj)
    return " ".join(each.path.rpartition(".")[2] for each in errors.violations)


@pytest.mark.parametrize(
    ("unavailable", "surge", "field"),
    [(200, 0, ""), (0, "100%", ""), (0, "0%", "maxUnavailable"), (1, 1, "maxSurge"), (0, "101%", "maxSurge"),
     (-1, 0, "maxUnavailable"), (0, "some", "maxSurge")],
)  # fmt: skip
def test_limits(unavailable, surge, field):
    assert refused(rolling(unavailable, surge)) == field


def test_pods_that_cannot_surge():
    made = rolling(0, 1)
    made.spec.template.spec.containers[0].ports.add(containerPort=80, hostPort=80, protocol="TCP")
    assert any("holds the hostPort" in each.message for each in STRATEGY.warnings(made))
    made.spec.template.metadata.annotations[AT_MOST_ONE] = "true"
    assert refused(made) == "maxSurge"


def test_a_selector_that_would_lose_each_new_pod():
    made = rolling(1, 0)
    made.spec.selector.matchExpressions.add(key="controller-revision-hash", operator="DoesNotExist")
    assert refused(made) == "selector"


@pytest.mark.parametrize(
    ("updated", "available", "observed", "done"),
    [(3, 3, 2, True), (2, 3, 2, False), (3, 2, 2, False), (3, 3, 1, False)],
)
def test_daemon_sets(updated, available, observed, done):
    made = rolling(1, 0)
    made.metadata.generation, status = 2, made.status
    status.desiredNumberScheduled, status.observedGeneration = 3, observed
    status.updatedNumberScheduled, status.numberAvailable = updated, available
    assert rollout_status(made)[1] == progress_of(made).complete == done


@pytest.mark.parametrize(
    ("partition", "updated", "ready", "done"),
    [(0, 3, 3, True), (0, 2, 3, False), (0, 3, 2, False), (2, 1, 3, True), (2, 0, 3, False), (9, 0, 3, True)],
)
def test_stateful_sets(partition, updated, ready, done):
    counts = apps.StatefulSetStatus(
        replicas=3, updatedReplicas=updated, readyReplicas=ready, availableReplicas=ready
    )
    made = apps.StatefulSet(status=counts)
    made.spec.replicas, strategy = 3, made.spec.updateStrategy
    strategy.type, strategy.rollingUpdate.partition = "RollingUpdate", partition
    assert rollout_status(made)[1] == progress_of(made).complete == done
    strategy.type = "OnDelete"
    assert progress_of(made).complete == (ready == 3)
    with pytest.raises(ValueError, match="only available for RollingUpdate"):
        rollout_status(made)


@pytest.mark.parametrize(
    ("text", "number"), [("12", 12), ("x", 0), ("9" * 5000, 0)], ids=["valid", "word", "huge"]
)
def test_a_malformed_revision_counts_as_none(text, number):
    replica_set = apps.ReplicaSet()
    replica_set.metadata.annotations[REVISION] = text
    assert revision_of(replica_set) == number
