"""The informers of pods, PersistentVolumeClaims, PersistentVolumes and StorageClasses, with indexes.

The indexes follow the references between these objects backwards, for example from a claim to its pods.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, STORAGE_CLASS
from orchestra.objects.problems import deleted_claims
from orchestra.objects.problems.problem import Problem
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import are_bound, link_source, matching, storage_class_name_of
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core, storage

if TYPE_CHECKING:
    from orchestra.informers import Informers

_BY_CLAIM = "volume-claim"
_BY_VOLUME = "volume-name"
_BY_LINK = "link-source"
_FREE_BY_CLASS = "free-class"
# The index of pods by claim lists all pods that have any claim under this value. It is no claim's key.
_ANY_CLAIM = "*"


class VolumeCaches:
    """Looks up related pods, claims, volumes and classes.

    A `key` is a claim's "namespace/name". Volumes without a claimRef, and claims without a volumeName, are
    indexed under the placeholder `matching.UNBOUND`.
    """

    def __init__(self, informers: "Informers") -> None:
        self.pods = informers.of(POD)
        self.claims = informers.of(PERSISTENT_VOLUME_CLAIM)
        self.volumes = informers.of(PERSISTENT_VOLUME)
        self.classes = informers.of(STORAGE_CLASS)
        self.informers = (self.pods, self.claims, self.volumes, self.classes)
        self.pods.add_index(_BY_CLAIM, _pod_index_values, sparse=True)
        self.volumes.add_index(_BY_CLAIM, lambda volume: [matching.reservation_key(volume)])
        self.volumes.add_index(
            _FREE_BY_CLASS,
            lambda volume: [] if volume.spec.claimRef.name else [storage_class_name_of(volume)],
        )
        self.volumes.add_index(_BY_LINK, lambda volume: list(filter(None, [link_source(volume)])))
        self.claims.add_index(_BY_VOLUME, lambda claim: [claim.spec.volumeName or matching.UNBOUND])

    def claim(self, key: str) -> storage.PersistentVolumeClaim | None:
        """A claim, if it exists."""
        return self.claims.get(*key.split("/", 1))

    def volume_of(self, claim: storage.PersistentVolumeClaim) -> storage.PersistentVolume | None:
        """The volume that is bound to a claim."""
        volume = self.volumes.get("", claim.spec.volumeName)
        return volume if volume is not None and are_bound(claim, volume) else None

    def class_of(self, claim: storage.PersistentVolumeClaim) -> storage.StorageClass | None:
        """A claim's class, if it exists."""
        return self.classes.get("", storage_class_name_of(claim))

    def pods_using(self, key: str) -> list[core.Pod]:
        """The pods that use a claim."""
        return self.pods.by_index(_BY_CLAIM, key)

    def pending_erasures(self, pod: core.Pod) -> list[tuple[storage.PersistentVolumeClaim, Problem]]:
        """The deleted claims whose data is erased if this pod stops, each with its problem."""
        claims = (self.claims.get(pod.metadata.namespace, name) for name in deleted_claims.held_claims(pod))
        return [
            (claim, deleted_claims.problem_of(claim, pod))
            for claim in claims
            if claim is not None and deleted_claims.is_doomed(claim, self.volume_of(claim))
        ]

    def why_pods_must_stay(self, pods: Iterable[core.Pod]) -> str:
        """Which data would be erased if these pods stopped, and the remedy, or ""."""
        return next((str(problem) for pod in pods for _, problem in self.pending_erasures(pod)), "")

    def erasure_problems(self, deleted_before_ns: int) -> list[Problem]:
        """A problem for each such claim that was deleted before this wall time."""
        found = {
            matching.claim_key(claim): replace(problem, subject=ObjectName.of(claim))
            for claim in self.claims.list()
            if 0 < ns_of(claim.metadata.deletionTimestamp) < deleted_before_ns
            for pod in self.pods_using(matching.claim_key(claim))
            for held, problem in self.pending_erasures(pod)
            if held is claim
        }
        return list(found.values())

    def pods_with_claims(self) -> list[core.Pod]:
        """The pods that use any claim."""
        return self.pods.by_index(_BY_CLAIM, _ANY_CLAIM)

    def volumes_for(self, key: str) -> list[storage.PersistentVolume]:
        """The volumes whose claimRef names a claim. If `key` is UNBOUND, the volumes without a claimRef."""
        return self.volumes.by_index(_BY_CLAIM, key)

    def links_to(self, volume_name: str) -> list[storage.PersistentVolume]:
        """The links that have this source."""
        return self.volumes.by_index(_BY_LINK, volume_name)

    def sharers_of(self, volume_name: str) -> list[storage.PersistentVolumeClaim]:
        """The claims that are bound to the links of a volume."""
        claims = (each for link in self.links_to(volume_name) for each in self.claims_for(link.metadata.name))
        return [each for each in claims if self.volume_of(each) is not None]

    def free_volumes(self, storage_class: str) -> list[storage.PersistentVolume]:
        """The volumes of a class that have no claimRef."""
        return self.volumes.by_index(_FREE_BY_CLASS, storage_class)

    def claims_for(self, volume_name: str) -> list[storage.PersistentVolumeClaim]:
        """The claims with this `spec.volumeName`. For UNBOUND, the claims without one."""
        return self.claims.by_index(_BY_VOLUME, volume_name)


def _pod_index_values(pod: core.Pod) -> list[str]:
    keys = matching.claim_keys(pod)
    return [*keys, _ANY_CLAIM] if keys else keys
