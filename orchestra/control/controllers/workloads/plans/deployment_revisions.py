"""A Deployment's history: the pod template, the revision number and the annotations of its ReplicaSets.

The *new* ReplicaSet is the one with the Deployment's current template, and all others are *old*.

The behaviour is that of Kubernetes' pkg/controller/deployment/util.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence

from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import RESTORING
from orchestra.objects.workloads.scale_to_zero import ASLEEP
from orchestra.objects.workloads.templates import HASH_LABEL, same_template
from orchestra.pb import apps, core

REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"
CHANGE_CAUSE = "kubernetes.io/change-cause"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

# Annotations that a ReplicaSet does not copy from its Deployment.
_UNCOPIED_ANNOTATIONS = frozenset(
    (
        LAST_APPLIED,
        REVISION,
        REVISION_HISTORY,
        DESIRED_REPLICAS,
        MAX_REPLICAS,
        # The former replica count of an idle Deployment that Orchestra has scaled to zero.
        ASLEEP,
        RESTORING,
        "deprecated.deployment.rollback.to",
    )
)
_REVISION_HISTORY_LENGTH_MAX = 2000
# Kubernetes parses a revision as an int64.
_REVISION_DIGITS_MAX = 19
# As in Kubernetes, this value of revisionHistoryLimit means that there is no limit.
_UNLIMITED_HISTORY = 2**31 - 1

# Without vowels and look-alikes, so that hashes form no words.
_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
_HASH_LENGTH = 10
_NAME_LENGTH_MAX = 253


def template_hash(template: core.PodTemplateSpec, collision_count: int | None) -> str:
    """Returns a short hash of a template for use in names. Each `collision_count` gives a different hash."""
    digest = hashlib.sha256(template.SerializeToString(deterministic=True))
    if collision_count is not None:
        digest.update(b"/%d" % collision_count)
    number = int.from_bytes(digest.digest()[:8], "big")
    letters = []
    for _ in range(_HASH_LENGTH):
        number, index = divmod(number, len(_ALPHABET))
        letters.append(_ALPHABET[index])
    return "".join(letters)


def find_new(deployment: apps.Deployment, sets: Iterable[apps.ReplicaSet]) -> apps.ReplicaSet | None:
    """Returns the ReplicaSet with the Deployment's current template; the oldest, if there are several."""
    # The comparison ignores HASH_LABEL, the label pod-template-hash, which only the ReplicaSet has.
    for replica_set in by_age(sets):
        if same_template(replica_set.spec.template, deployment.spec.template):
            return replica_set
    return None


def by_age(sets: Iterable[apps.ReplicaSet]) -> list[apps.ReplicaSet]:
    """Sorts ReplicaSets by age, oldest first, and then by name."""
    return sorted(sets, key=lambda s: (ns_of(s.metadata.creationTimestamp), s.metadata.name))


def revision_of(annotations: Mapping[str, str]) -> int:
    """Returns the revision number in the annotations, or 0 if it is missing or is not a number."""
    text = annotations.get(REVISION, "0")
    try:
        return int(text) if len(text) <= _REVISION_DIGITS_MAX else 0
    except ValueError:
        return 0


def max_revision(sets: Iterable[apps.ReplicaSet]) -> int:
    """Returns the highest revision number of the ReplicaSets, or 0 if there are none."""
    return max((revision_of(replica_set.metadata.annotations) for replica_set in sets), default=0)


def annotate_new(deployment: apps.Deployment, new_set: apps.ReplicaSet, revision: int) -> None:
    """Copies the Deployment's annotations to the new ReplicaSet and raises its revision number, in place."""
    own = new_set.metadata.annotations
    given = deployment.metadata.annotations
    own.update({key: given[key] for key in given.keys() - _UNCOPIED_ANNOTATIONS})
    number = own.get(REVISION, "")
    # A malformed revision number is left as it is.
    is_readable = not number or (number.isdecimal() and len(number) <= _REVISION_DIGITS_MAX)
    if is_readable and revision_of(own) < revision:
        own[REVISION] = str(revision)
        if number:
            # A rollback has made an old ReplicaSet the new one.
            own[REVISION_HISTORY] = _extended_history(own.get(REVISION_HISTORY, ""), number)


def _extended_history(history: str, number: str) -> str:
    """Appends a number to a comma-separated history, and keeps the whole entries that fit at its end."""
    text = "".join(f",{entry}" for entry in (*history.split(","), number) if entry)
    return text[-_REVISION_HISTORY_LENGTH_MAX - 1 :].partition(",")[2]


def annotate_sizes(replica_set: apps.ReplicaSet, desired: int, maximum: int) -> None:
    """Records the Deployment's current size in the annotations of one of its ReplicaSets, in place.

    `desired` is the Deployment's spec.replicas, and `maximum` is that plus maxSurge.
    """
    replica_set.metadata.annotations.update({DESIRED_REPLICAS: str(desired), MAX_REPLICAS: str(maximum)})


def annotated_number(replica_set: apps.ReplicaSet, key: str) -> int | None:
    """Returns the integer value of an annotation, or None if it is missing or is not a number."""
    try:
        return int(replica_set.metadata.annotations[key]) if key in replica_set.metadata.annotations else None
    except ValueError:
        return None


def new_set(deployment: apps.Deployment, replicas: int) -> apps.ReplicaSet:
    """Builds the ReplicaSet for the Deployment's current template, without annotations."""
    collision_count = (
        deployment.status.collisionCount if deployment.status.HasField("collisionCount") else None
    )
    hash_ = template_hash(deployment.spec.template, collision_count)
    built = apps.ReplicaSet()
    built.metadata.namespace = deployment.metadata.namespace
    built.metadata.name = f"{deployment.metadata.name[: _NAME_LENGTH_MAX - 1 - len(hash_)]}-{hash_}"
    built.metadata.ownerReferences.append(controller_reference(deployment))
    built.spec.replicas = replicas
    if deployment.spec.HasField("minReadySeconds"):
        built.spec.minReadySeconds = deployment.spec.minReadySeconds
    built.spec.selector.CopyFrom(deployment.spec.selector)
    built.spec.selector.matchLabels[HASH_LABEL] = hash_
    built.spec.template.CopyFrom(deployment.spec.template)
    built.spec.template.metadata.labels[HASH_LABEL] = hash_
    for key, value in built.spec.template.metadata.labels.items():
        built.metadata.labels[key] = value
    return built


def replica_sets_to_delete(
    deployment: apps.Deployment, old_sets: Sequence[apps.ReplicaSet]
) -> list[apps.ReplicaSet]:
    """Returns the old ReplicaSets beyond revisionHistoryLimit that have no pods and should have none."""
    if not deployment.spec.HasField("revisionHistoryLimit"):
        return []
    limit = deployment.spec.revisionHistoryLimit
    if limit >= _UNLIMITED_HISTORY:
        return []
    alive = [
        replica_set for replica_set in old_sets if not replica_set.metadata.HasField("deletionTimestamp")
    ]
    alive.sort(key=lambda s: (revision_of(s.metadata.annotations), ns_of(s.metadata.creationTimestamp)))
    return [
        replica_set
        for replica_set in alive[: max(0, len(alive) - limit)]
        if not replica_set.spec.replicas
        and not replica_set.status.replicas
        # `status.replicas` can be trusted only if the status reflects the latest spec.
        and replica_set.metadata.generation <= replica_set.status.observedGeneration
    ]
