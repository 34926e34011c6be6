"""Works out on which nodes a pod's PersistentVolumeClaims allow it to run."""

from dataclasses import dataclass, field

from orchestra.control.scheduling.nodes import NodeView
from orchestra.control.scheduling.view import ClusterView
from orchestra.objects import volumes
from orchestra.objects.volumes import matching
from orchestra.pb import core, storage
from orchestra.store.volume_caches import VolumeCaches


@dataclass(slots=True)
class VolumeNeeds:
    """The limits that a pod's claims put on its scheduling."""

    # Why the pod can run on no node at all, or "".
    obstacle: str = ""
    # For each need of the claims, the nodes that meet it and the reason why the others do not.
    nodes: list[tuple[frozenset[str], str]] = field(default_factory=list)
    # The claims that the binder completes once they have a node. The pod waits for them.
    unbound: list[storage.PersistentVolumeClaim] = field(default_factory=list)

    @property
    def selected(self) -> str:
        """The node that a scheduler has chosen for an unbound claim, or ""."""
        return max(
            (each.metadata.annotations.get(volumes.SELECTED_NODE, "") for each in self.unbound), default=""
        )


class PodClaims:
    """Derives the VolumeNeeds of pods from the caches and the scheduler's view, and changes neither."""

    def __init__(self, caches: VolumeCaches, view: ClusterView) -> None:
        self._caches = caches
        self._view = view

    def needs(self, pod: core.Pod) -> VolumeNeeds:
        """Returns the needs of a pod that the view has not placed on any node."""
        needs = VolumeNeeds()
        for name in volumes.claim_names(pod):
            claim = self._caches.claims.get(pod.metadata.namespace, name)
            why = "not found" if claim is None else self._add(needs, pod, claim)
            if why:
                return VolumeNeeds(f'persistentvolumeclaim "{name}" {why}')
        if unreserved := [claim for claim in needs.unbound if not self._reserved(claim)]:
            self._add_unreserved(needs, unreserved)
        return needs

    def _reserved(self, claim: storage.PersistentVolumeClaim) -> list[storage.PersistentVolume]:
        offered = self._caches.volumes_for(matching.claim_key(claim))
        own = [volume for volume in offered if volume.spec.claimRef.uid == claim.metadata.uid]
        return own or matching.suitable(claim, offered)

    def _add(self, needs: VolumeNeeds, pod: core.Pod, claim: storage.PersistentVolumeClaim) -> str:
        """Adds the needs of one claim. Returns what is wrong with the claim, or ""."""
        if claim.metadata.HasField("deletionTimestamp"):
            return "is being deleted"
        if volumes.is_foreign(claim, pod):
            return "was not created for this pod"
        volume = self._caches.volume_of(claim)
        if volume is None:
            if claim.spec.volumeName:
                return f'is not bound to its volume "{claim.spec.volumeName}"'
            volume = next(iter(self._reserved(claim)), None)
            if volume is None and not matching.waits_for_pod(self._caches.class_of(claim)):
                return f"is not bound: see `orchestra describe pvc {claim.metadata.name}`"
            needs.unbound.append(claim)
        if volume is not None:
            if held := volumes.why_held(volume):
                return f"waits: {held}"
            needs.nodes.append(self._nodes_of(volume, claim.metadata.name))
        return self._add_sharing(needs, claim, is_bound=volume is not None)

    def _nodes_of(self, volume: storage.PersistentVolume, claim: str) -> tuple[frozenset[str], str]:
        if node := volumes.node_of(volume):
            return frozenset([node]), f'node(s) didn\'t have the data of claim "{claim}" (it is on {node})'
        nodes = (n.name for n in self._view.nodes.values() if matching.is_reachable(volume, n))
        return frozenset(nodes), "node(s) didn't match PersistentVolume's node affinity"

    def _add_sharing(
        self, needs: VolumeNeeds, claim: storage.PersistentVolumeClaim, *, is_bound: bool
    ) -> str:
        """Keeps the pod on the node of the claim's other pods, where the access modes demand it.

        Pods must also share a node while their claim has no volume yet. Returns why the pod cannot use the
        claim at all, or "".
        """
        modes = list(claim.spec.accessModes)
        if is_bound and ("ReadWriteMany" in modes or "ReadOnlyMany" in modes):
            return ""
        for other in self._caches.pods_with(matching.claim_key(claim)):
            if node := self._view.node_of(other.metadata.uid):
                if "ReadWriteOncePod" in modes:
                    return f"is ReadWriteOncePod, and the pod {other.metadata.name} uses it"
                reason = f'node(s) couldn\'t share claim "{claim.metadata.name}" with its pods on {node}'
                needs.nodes.append((frozenset([node]), reason))
                break
        return ""

    def _add_unreserved(self, needs: VolumeNeeds, claims: list[storage.PersistentVolumeClaim]) -> None:
        free = self._caches.volumes_for(matching.UNBOUND)
        offers = [(claim, matching.suitable(claim, free)) for claim in claims]
        for claim, offered in offers:
            storage_class = self._caches.class_of(claim)
            if not offered and storage_class and (why := matching.why_not_provisioned(claim, storage_class)):
                needs.obstacle = f'no persistentvolume suits the claim "{claim.metadata.name}", and {why}'

        def serves(node: NodeView) -> bool:
            taken: set[str] = set()
            for claim, offered in offers:
                near = (v.metadata.name for v in offered if matching.is_reachable(v, node))
                if name := next((name for name in near if name not in taken), ""):
                    taken.add(name)
                elif not self._can_provision(claim, node):
                    return False
            return True

        nodes = frozenset(node.name for node in self._view.nodes.values() if serves(node))
        needs.nodes.append((nodes, "node(s) didn't find available persistent volumes to bind"))

    def _can_provision(self, claim: storage.PersistentVolumeClaim, node: NodeView) -> bool:
        storage_class = self._caches.class_of(claim)
        return (
            storage_class is not None
            and not matching.why_not_provisioned(claim, storage_class)
            and matching.is_in_topology(storage_class, node.labels)
        )
