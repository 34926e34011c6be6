"""The plans of a StatefulSet: pods, revisions and claims."""

import json
from typing import Any

import pytest

from orchestra.control.controllers.plans.failover import Storage, claim_use
from orchestra.control.controllers.workloads.plans import (
    controller_revisions,
    stateful_set_claims,
    stateful_sets,
)
from orchestra.control.controllers.workloads.plans.stateful_sets import StatefulSetObserved
from orchestra.objects import intstr, volumes
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, STATEFUL_SET
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL, template_in
from orchestra.pb import apps, meta, storage
from tests.unit.control.controllers.cluster import set_ready
from tests.unit.store.samples import sample

S = 10**9
PARALLEL = {"podManagementPolicy": "Parallel"}


def rolling(most: int | str = 1, partition: int = 0) -> dict[str, Any]:
    return {"updateStrategy": {"rollingUpdate": {"maxUnavailable": intstr.of(most), "partition": partition}}}


def observe(pods: str = "", **spec: Any) -> StatefulSetObserved:
    """A word for each ordinal: `-` for no pod, or its revision (old, bad, new).

    `?` after it: unready, `~`: terminating, `!`: failed.
    """
    owner = sample(STATEFUL_SET, "db")
    owner.metadata.uid = "set"
    owner.spec.MergeFrom(apps.StatefulSetSpec(**{"replicas": 3, **spec}))
    set_defaults(owner)
    revisions: list[apps.ControllerRevision] = []
    for name in ("old", "bad", "new"):
        owner.spec.template.spec.containers[0].image = name
        revisions.append(controller_revisions.revision_for_template(owner, revisions, lambda _: False))
        revisions[-1].metadata.name = name
    owner.status.currentRevision = "old"
    made = []
    for ordinal, word in enumerate(pods.split()):
        if word != "-":
            made.append(pod := stateful_sets.new_pod(StatefulSetObserved(owner, [], revisions), ordinal))
            pod.metadata.labels[REVISION_LABEL] = word[:3]
            pod.status.phase = "Failed" if "!" in word else "Running"
            set_ready(pod, word[-1] not in "?!", 100 * S)
            if "~" in word:
                pod.metadata.deletionTimestamp.seconds = 100
    return StatefulSetObserved(owner, made, revisions)


@pytest.mark.parametrize(
    ("pods", "spec", "expected"),
    [
        ("", {}, "+0new"),
        ("new?", {}, ""),
        ("new - new", {}, "+1new"),
        ("new new~", {}, ""),
        ("new new!", {}, "-1"),
        ("new", {"minReadySeconds": 6}, ""),
        ("new", {"minReadySeconds": 5}, "+1new"),
        ("new?", PARALLEL, "+1new +2new"),
        ("new new new", {"ordinals": {"start": 1}}, "+3new"),
        ("new new new new", {"ordinals": {"start": 1}}, "-0"),
        ("new new new?", {"replicas": 1}, "-2"),
        ("new new new~", {"replicas": 1}, ""),
        ("new? new new", {"replicas": 1}, ""),
        ("new? new!", {"replicas": 1}, ""),
        ("new new!", {"replicas": 1}, "-1"),
        ("new? new new", {"replicas": 1, **PARALLEL}, "-2 -1"),
        ("old old old", {}, "-2"),
        ("old old old old", {}, "-3"),
        ("old old old~", PARALLEL, ""),
        ("old old -", PARALLEL, "+2new"),
        ("old old new?", {}, ""),
        ("old old? old", {}, ""),
        ("old old? new?", {}, ""),
        ("old old new", {}, "-1"),
        ("old old old", rolling(2), "-2 -1"),
        ("old old old", rolling("10%"), "-2"),
        ("old old old", rolling("99%"), "-2 -1"),
        ("old new? new", rolling(2), ""),
        ("old new? new", rolling(2) | PARALLEL, "-0"),
        ("old old new", rolling(partition=2), ""),
        ("", rolling(partition=2) | PARALLEL, "+0old +1old +2new"),
        ("", rolling(partition=2) | PARALLEL | {"ordinals": {"start": 5}}, "+5old +6old +7new"),
        ("old old old", {"updateStrategy": {"type": "OnDelete"}}, ""),
        ("- old old", {"updateStrategy": {"type": "OnDelete"}}, "+0new"),
        # A good template repairs a bad one.
        ("old bad? bad", {}, "-1"),
        ("old?", {}, "-0"),
        ("old? old? old?", PARALLEL, "-2"),
    ],
)
def test_next_step(pods: str, spec: dict[str, Any], expected: str) -> None:
    actions = stateful_sets.plan(observe(pods, **spec), 105 * S).actions
    steps = [f"+{pod.metadata.name[3:]}{pod.spec.containers[0].image}" for pod in actions.create]
    steps += [pod.metadata.name[2:] for pod in (*actions.delete, *actions.remove)]
    assert steps == expected.split()


def test_a_huge_set_is_planned_in_bursts() -> None:
    assert len(stateful_sets.plan(observe(replicas=2**31 - 1, **PARALLEL), 0).actions.create) == 500


def test_the_plan_wakes_when_a_pod_becomes_available() -> None:
    assert stateful_sets.plan(observe("new", minReadySeconds=9), 105 * S).requeue_at_ns == 109 * S


@pytest.mark.parametrize(
    ("pods", "current"), [("new new new", "new"), ("new? new new", "old"), ("old new new", "old")]
)
def test_a_complete_rollout_becomes_current(pods: str, current: str) -> None:
    observed = observe(pods)
    assert stateful_sets.status(observed, observed.pods, None, 0).currentRevision == current


def test_a_rollback_renumbers_the_old_revision_however_it_is_formatted() -> None:
    observed = observe()
    old = observed.history[0]
    old.data.raw = json.dumps(json.loads(old.data.raw), indent=2).encode()
    observed.owner.spec.template.CopyFrom(template_in(old))
    found = controller_revisions.revision_for_template(observed.owner, observed.history, lambda _: False)
    assert (found.metadata.name, found.revision) == ("old", 4)


def test_a_revision_avoids_a_taken_name() -> None:
    owner = observe().owner
    taken = controller_revisions.revision_for_template(owner, [], lambda _: False).metadata.name
    assert (
        controller_revisions.revision_for_template(owner, [], lambda name: name == taken).metadata.name
        != taken
    )


def test_revisions_in_use_are_kept() -> None:
    revisions = observe().history
    assert controller_revisions.revisions_to_delete(revisions, {"old"}, 0) == [revisions[1]]
    assert controller_revisions.revisions_to_delete(revisions, set(), 1) == [revisions[0]]


@pytest.mark.parametrize(
    ("deletes", "replicas", "pod", "before", "after"),
    [
        ("", 0, "new~", "", ""),
        ("", 0, "", "set", ""),
        ("", 1, "new", "other set", "other"),
        ("whenScaled", 0, "new~", "", "pod"),
        ("whenScaled", 0, "new", "other", "other pod"),
        ("whenScaled", 0, "", "", ""),
        ("whenScaled", 1, "new~", "", ""),
        ("whenScaled", 1, "new~", "pod", ""),
        ("whenScaled", 1, "", "earlier-pod", "earlier-pod"),
        ("whenDeleted", 0, "new~", "", "set"),
        ("whenDeleted", 0, "", "set", "set"),
        ("whenDeleted", 0, "", "", ""),
        ("whenDeleted", 1, "new", "other", "other set"),
        ("whenDeleted", 1, "new", "set other", "set other"),
        ("whenDeleted", 1, "new", "operator", "operator"),
        ("whenDeleted", 1, "new", "namesake", "namesake"),
        ("whenDeleted", 1, "new", "earlier-set", "earlier-set"),
        ("whenDeleted", 1, "new", "earlier-pod", "earlier-pod"),
        ("whenDeleted whenScaled", 0, "new~", "set", "pod"),
        ("whenDeleted whenScaled", 1, "new", "pod", "set"),
        # An ordered set has not arrived at an unready pod.
        ("whenDeleted", 1, "new?", "", ""),
        ("whenDeleted", 1, "new?", "set", "set"),
        ("whenDeleted whenScaled", 1, "new?", "pod", "set"),
        ("", 1, "new?", "set", ""),
        # Releases up to 0.5.0 stored references without `controller`.
        ("whenDeleted", 1, "new", "released-set", "set"),
        ("whenDeleted", 0, "", "released-set", "set"),
        ("whenDeleted", 1, "new", "released-set operator", "operator"),
    ],
)
def test_owners_of_a_claim(deletes: str, replicas: int, pod: str, before: str, after: str) -> None:
    policy = dict.fromkeys(deletes.split(), "Delete")
    observed = observe(pod, replicas=replicas, persistentVolumeClaimRetentionPolicy=policy)
    present = next(iter(observed.pods), None)
    controls = {"controller": True, "blockOwnerDeletion": True}
    of_set = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "set"}
    of_pod = {"apiVersion": "v1", "kind": "Pod", "name": "db-0", "uid": present and present.metadata.uid}
    other = {"apiVersion": "v1", "kind": "ConfigMap", "name": "db", "uid": "other"}
    references = {
        "set": of_set | controls,
        "pod": of_pod | controls,
        "released-set": of_set,
        "earlier-set": of_set | controls | {"uid": "earlier"},
        "earlier-pod": of_pod | controls | {"uid": "earlier"},
        "namesake": of_set | controls | {"apiVersion": "apps.kruise.io/v1", "uid": "other"},
        "other": other,
        "operator": other | controls,
    }
    claim = sample(PERSISTENT_VOLUME_CLAIM, "data-db-0")
    claim.metadata.ownerReferences.extend(meta.OwnerReference(**references[each]) for each in before.split())
    is_waiting = 0 in stateful_sets.plan(observed, 105 * S).waiting
    owners = stateful_set_claims.owners_of(observed.owner, claim, present, is_waiting=is_waiting)
    assert owners == [meta.OwnerReference(**references[each]) for each in after.split()]
    assert stateful_set_claims.is_about_to_be_deleted(observed.owner, claim) == before.startswith(
        ("pod", "earlier")
    )


def test_only_data_on_one_node_ties_a_pod() -> None:
    claim = sample(PERSISTENT_VOLUME_CLAIM, "data")
    default = storage.StorageClass(metadata={"name": "disks"}, provisioner=volumes.PROVISIONER)
    assert claim_use(claim, None, [default]).storage is not Storage.LOCAL
    default.metadata.annotations[volumes.DEFAULT_CLASS] = "true"
    assert claim_use(claim, None, [default]).storage is Storage.LOCAL
    default.parameters["volumeSource"] = "csi"
    assert claim_use(claim, None, [default]).storage is Storage.LOCAL
    shared, disk = storage.PersistentVolume(), storage.PersistentVolume()
    shared.spec.persistentVolumeSource.nfs.path = disk.spec.persistentVolumeSource.local.path = "/data"
    assert claim_use(claim, shared, [default]).storage is not Storage.LOCAL
    assert claim_use(claim, disk, []).storage is Storage.LOCAL
    default.parameters["volumeSource"] = "csi"
    assert claim_use(claim, None, [default]).storage is Storage.LOCAL
    default.parameters["copySeconds"] = "180"
    assert claim_use(claim, None, [default]).storage is not Storage.LOCAL


def test_the_status_counts_a_terminating_pod_as_ready_but_not_as_updated() -> None:
    observed = observe("new new new~")
    status = stateful_sets.status(observed, observed.pods, None, 105 * S)
    assert (status.readyReplicas, status.availableReplicas, status.updatedReplicas) == (3, 3, 2)
