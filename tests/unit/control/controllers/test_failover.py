"""How pods are fenced, and what may happen to each kind of pod on a silent node."""

import pytest

from orchestra.control.controllers.plans.failover import (
    ClaimUse,
    FailoverPolicy,
    ReplicaOwner,
    Storage,
    binding_annotations,
    fence,
    policy_of,
)
from orchestra.objects.kinds import POD
from orchestra.objects.pods.fencing import AT_MOST_ONE, LONG_LEASE, needs_lease, needs_long_lease
from orchestra.objects.temporary_replicas import NODE_SILENT, VOLUME_FAILOVER
from orchestra.pb import core
from tests.unit.control import csi_objects

LOCAL, MIRRORED, REPLICATED, EXCLUSIVE, SHARED = map(ClaimUse, Storage)
STATELESS = FailoverPolicy(NODE_SILENT)
LONG = {AT_MOST_ONE: "pinned", LONG_LEASE: "true"}


def pod(annotation="", read_only=False, **toleration):
    made = core.Pod()
    made.spec.containers.add().volumeMounts.add(name="data", readOnly=read_only)
    if annotation:
        made.metadata.annotations[AT_MOST_ONE] = annotation
    if toleration:
        made.spec.tolerations.add(operator="Exists", **toleration)
    return made


@pytest.mark.parametrize(
    ("made", "claims", "is_fast", "annotations"),
    [
        (pod(), [], False, LONG),
        (pod(), [EXCLUSIVE, SHARED], False, LONG),
        (pod(tolerationSeconds=300), [], False, LONG),
        (pod(tolerationSeconds=301), [], False, {AT_MOST_ONE: "pinned"}),
        (pod(effect="NoExecute"), [], False, {AT_MOST_ONE: "pinned"}),
        (pod(), [], True, {AT_MOST_ONE: "true"}),
        (pod(), [REPLICATED], False, {AT_MOST_ONE: "true"}),
        (pod(), [REPLICATED, LOCAL], True, {AT_MOST_ONE: "pinned"}),
        (pod(), [MIRRORED], True, {AT_MOST_ONE: "pinned"}),
        (pod("true"), [LOCAL], False, {AT_MOST_ONE: "true"}),
        (pod("pinned"), [], False, {AT_MOST_ONE: "pinned"}),
    ],
)
def test_fencing(made, claims, is_fast, annotations):
    fence(made, claims, wants_fast_failover=is_fast)
    assert dict(made.metadata.annotations) == annotations


@pytest.mark.parametrize(
    ("made", "claims", "expected"),
    [
        (pod(), [], STATELESS),
        (pod(), [LOCAL._replace(is_ephemeral=True)], STATELESS),
        (pod(effect="NoSchedule"), [], FailoverPolicy()),
        (pod(), [LOCAL, MIRRORED], FailoverPolicy(needs_proof=True)),
        (pod(), [EXCLUSIVE], FailoverPolicy(needs_proof=True)),
        (pod(), [MIRRORED], FailoverPolicy(VOLUME_FAILOVER)),
        (pod(), [MIRRORED._replace(is_withdrawn=True)], FailoverPolicy(evict_after_ns=0)),
        (pod(), [REPLICATED._replace(failover_ns=7)], FailoverPolicy(evict_after_ns=7)),
        (pod("true"), [EXCLUSIVE], FailoverPolicy(evict_after_ns=0)),
        (pod("false"), [EXCLUSIVE], FailoverPolicy(evict_after_ns=0)),
    ],
)
def test_the_policy_of_a_replica(made, claims, expected):
    assert policy_of(made, claims, ReplicaOwner(1)) == expected


@pytest.mark.parametrize("source", [{"nfs": {"path": "/"}}, {"persistentVolumeClaim": {"claimName": "a"}}])
@pytest.mark.parametrize(
    ("replicas", "read_only", "gets_replica"), [(1, False, False), (1, True, True), (2, False, True)]
)
def test_the_only_writer_of_a_shared_volume_gets_no_temporary_replica(
    source, replicas, read_only, gets_replica
):
    made = pod(read_only=read_only)
    made.spec.volumes.add(name="data", volumeSource=source)
    assert (policy_of(made, [SHARED], ReplicaOwner(replicas)) == STATELESS) == gets_replica


@pytest.mark.parametrize(("replicas_at_binding", "needs_proof"), [(None, True), (1, True), (2, False)])
def test_the_last_writer_is_replaced_without_proof_only_if_it_has_shared_its_volume(
    replicas_at_binding, needs_proof
):
    made = pod()
    made.spec.volumes.add(name="data", volumeSource={"nfs": {"path": "/"}})
    if replicas_at_binding:
        made.metadata.annotations.update(binding_annotations(made, [], ReplicaOwner(replicas_at_binding)))
    expected = FailoverPolicy(needs_proof=needs_proof, delays_successor=not needs_proof)
    assert policy_of(made, [], ReplicaOwner(1)) == expected


async def test_the_binding_corrects_the_fencing_of_a_pod_whose_claim_came_late(world):
    made = csi_objects.pod("db-0", "")
    del made.spec.tolerations[:]
    made.spec.schedulerName = "test"
    made.metadata.labels["statefulset.kubernetes.io/pod-name"] = "db-0"
    fence(made, [], wants_fast_failover=False)
    await world.objects.create(made)
    await world.objects.bind(
        "default", "db-0", "", "n1", own_annotations=binding_annotations(made, [REPLICATED], None)
    )
    bound = await world.objects.get(POD, "default", "db-0")
    assert (needs_lease(bound), needs_long_lease(bound)) == (True, False)


def test_an_eviction_grace_overrides_everything_but_a_pin():
    assert policy_of(pod(), [LOCAL], has_eviction_grace=True) == FailoverPolicy(evict_after_ns=0)
    assert policy_of(pod("pinned"), has_eviction_grace=True).needs_proof
