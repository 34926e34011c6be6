"""Computes on which nodes a pod's PersistentVolumeClaims ("claims") allow it to run.

This is the counterpart of kube-scheduler's VolumeBinding plugin.

Unlike Kubernetes, Orchestra has a built-in provisioner, which creates each volume as a directory on one node.
The StorageClass names the parent directory, which is called the "folder" here. CapacityTracker (`space`)
knows the free space of each folder's disk. A claim is "assumed" on a node if the tracker counts its size
there before its volume exists.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.control.scheduling import volume_limits
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import ClaimScore
from orchestra.control.scheduling.plugins.contract import MAX_SCORE
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.informers.storage_capacity import UNLIMITED, CapacityTracker, DiskDemand
from orchestra.objects import volumes
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes import matching
from orchestra.pb import core, storage

NO_VOLUME: Final = "node(s) didn't find available persistent volumes to bind"
NO_SPACE: Final = "node(s) did not have enough free storage"
NO_SECOND_NODE: Final = (
    "node(s) had no partner: a mirrored volume needs two nodes that support it, are schedulable and have room"
)
TOO_MANY_VOLUMES: Final = "node(s) exceed max volume count"


@dataclass(slots=True)
class VolumeNeeds:
    """The constraints that a pod's claims put on its scheduling."""

    # Why the pod can run on no node at all, or "".
    obstacle: str = ""
    # Each constraint, as (names of the allowed nodes, rejection reason for all other nodes).
    nodes: list[tuple[frozenset[str], str]] = field(default_factory=list)
    # The items for `PodShape.claim_scores`.
    scores: list[tuple[ClaimScore, str, int]] = field(default_factory=list)
    # The claims that the volume controller binds once a node is selected. The pod waits for that binding.
    unbound: list[storage.PersistentVolumeClaim] = field(default_factory=list)
    # The claims in `unbound` that need a new mirrored volume.
    mirrored: list[storage.PersistentVolumeClaim] = field(default_factory=list)
    # One item for each disk that is too full for the claims, with the space that they need there. The
    # scheduler tries the pod again as soon as one of these disks has that space.
    refused: list[DiskDemand] = field(default_factory=list)
    # The message for an Event if an unbound claim will have to wait for another program, or "".
    provisioner_message: str = ""
    # The nodes to choose only if no other fits: they lack a CSI driver, or its provisioner has refused them.
    avoided: set[str] = field(default_factory=set)
    # Whether the pod stays at home only for the moment. No event marks the end of that.
    is_too_new: bool = False
    # The pods that use one of the ReadWriteOncePod claims. If there are any, they are the only `obstacle`.
    exclusive_users: list[core.Pod] = field(default_factory=list)

    @property
    def selected_node(self) -> str:
        """The node that a scheduler has chosen for an unbound claim, or ""."""
        return max(
            (each.metadata.annotations.get(volumes.SELECTED_NODE, "") for each in self.unbound), default=""
        )


class PodClaims:
    """Computes the VolumeNeeds of pods from the volume informers and the view, and changes neither.

    Without `space`, it builds a tracker from the classes, volumes and claims in `caches`. That tracker starts
    without any measurement of free disk space, and without CSIStorageCapacity objects.
    """

    def __init__(
        self, caches: AttachmentCaches, view: ClusterView, space: CapacityTracker | None = None
    ) -> None:
        self.space = space or CapacityTracker(
            [*caches.classes.list(), *caches.volumes.list(), *caches.claims.list()]
        )
        self._caches = caches
        self._view = view

    def needs(self, pod: core.Pod) -> VolumeNeeds:
        """Returns the constraints for a pod.

        The pod must not be on any node of the view, or it would count as another user of its own claims.
        """
        needs = VolumeNeeds()
        names = volumes.claim_names(pod)
        for name in names:
            claim = self._caches.claims.get(pod.metadata.namespace, name)
            why = "not found" if claim is None else self._add_claim(needs, pod, claim)
            if why:
                return VolumeNeeds(f'persistentvolumeclaim "{name}" {why}')
        if without_volume := [claim for claim in needs.unbound if not self._prebound_volumes(claim)]:
            self._add_claims_without_volume(needs, without_volume)
        if names:
            self._add_drivers(needs, pod)
        # Only a preference, because other nodes may have the same files, as on a shared mount.
        if with_data := self._caches.nodes_with_data(pod) & self._view.nodes.keys():
            needs.avoided |= self._view.nodes.keys() - with_data
        return needs

    def _add_drivers(self, needs: VolumeNeeds, pod: core.Pod) -> None:
        """Adds the constraints and the preferences that come from the CSI drivers of a pod's claims."""
        wanted = volume_limits.volumes_by_driver(self._caches, matching.claim_keys(pod))
        if not wanted:
            return
        if full := volume_limits.full_nodes(self._caches, self._view, wanted):
            needs.nodes.append((frozenset(self._view.nodes.keys() - full), TOO_MANY_VOLUMES))
        for driver in sorted(wanted.keys() & self.space.required_drivers):
            reason = f"{driver} CSI driver is not installed on the node"
            needs.nodes.append((frozenset(volume_limits.nodes_with_driver(self._caches, driver)), reason))
        # While a volume is being provisioned for a node, the pod must stay there.
        if not needs.selected_node:
            needs.avoided = volume_limits.nodes_without_drivers(self._caches, self._view, wanted)
            for claim in needs.unbound:
                needs.avoided |= self.space.refused_nodes(claim)

    def _prebound_volumes(self, claim: storage.PersistentVolumeClaim) -> list[storage.PersistentVolume]:
        """Returns the volumes whose claimRef names this claim, and that the claim can be bound to."""
        named = self._caches.volumes_for(matching.claim_key(claim))
        with_uid = [volume for volume in named if volume.spec.claimRef.uid == claim.metadata.uid]
        return with_uid or matching.suitable_volumes(claim, named)

    def _add_claim(self, needs: VolumeNeeds, pod: core.Pod, claim: storage.PersistentVolumeClaim) -> str:
        """Adds the constraints of one claim to `needs`. Returns why the claim is unusable, or ""."""
        if claim.metadata.HasField("deletionTimestamp"):
            return "is being deleted"
        if volumes.is_foreign_ephemeral_claim(claim, pod):
            return "was not created for this pod"
        if why := volumes.why_awaits_data(claim, pod):
            return why
        volume = self._caches.volume_of(claim)
        if volume is None:
            if claim.spec.volumeName:
                return f'is not bound to its volume "{claim.spec.volumeName}"'
            volume = next(iter(self._prebound_volumes(claim)), None)
            problem = missing_data.of_claim(claim)
            if volume is None and problem is not None:
                return f"is {missing_data.waiting_message(problem)}"
            if volume is None and not matching.waits_for_pod(self._caches.class_of(claim)):
                return _why_unbound(claim, self._caches.class_of(claim))
            needs.unbound.append(claim)
        if volume is not None:
            # No pod may start with a volume that is being erased or is on hold, as during a move.
            if hold_reason := volumes.why_held(volume):
                return f"waits: {hold_reason}"
            needs.nodes.append(self._nodes_of(volume, claim.metadata.name))
        self._add_sharing(needs, claim, is_bound=volume is not None)
        return ""

    def _nodes_of(self, volume: storage.PersistentVolume, claim: str) -> tuple[frozenset[str], str]:
        """Returns the nodes that can reach a volume, and the rejection reason for all other nodes."""
        if node := volumes.node_of(volume):
            return frozenset([node]), f'node(s) didn\'t have the data of claim "{claim}" (it is on {node})'
        nodes = (n.name for n in self._view.nodes.values() if matching.is_reachable(volume, n))
        return frozenset(nodes), "node(s) didn't match PersistentVolume's node affinity"

    def _add_sharing(
        self, needs: VolumeNeeds, claim: storage.PersistentVolumeClaim, *, is_bound: bool
    ) -> None:
        """Restricts the pod to the node of the claim's other pods, if the access modes demand it.

        Pods must also share a node while their claim has no volume yet. A ReadWriteOncePod claim cannot be
        shared at all.
        """
        modes = list(claim.spec.accessModes)
        name = claim.metadata.name
        if is_bound and ("ReadWriteMany" in modes or "ReadOnlyMany" in modes):
            return
        for other in self._caches.pods_using(matching.claim_key(claim)):
            node = self._view.node_of(other.metadata.uid)
            if node and "ReadWriteOncePod" in modes:
                needs.exclusive_users.append(other)
                why = f"is ReadWriteOncePod, and the pod {other.metadata.name} uses it"
                needs.obstacle = f'persistentvolumeclaim "{name}" {why}'
            elif node:
                reason = f'node(s) couldn\'t share claim "{name}" with its pods on {node}'
                needs.nodes.append((frozenset([node]), reason))
                return

    def _add_claims_without_volume(
        self, needs: VolumeNeeds, claims: list[storage.PersistentVolumeClaim]
    ) -> None:
        """Adds the constraints of the unbound claims for which `_prebound_volumes` finds no volume."""
        claim_options = [self._options_of(needs, claim) for claim in claims]
        with_volumes = set()
        with_space = set()
        # The new mirrored volumes that the pod would get on each node, by the node's name.
        mirrored: dict[str, list[_ClaimOptions]] = {}
        for node in self._view.nodes.values():
            if (assignment := _assign_volumes(claim_options, node)) is not None:
                existing, to_provision = assignment
                with_volumes.add(node.name)
                if (pools := self._pools_with_room(needs, to_provision, node)) is not None:
                    with_space.add(node.name)
                    if usages := existing or pools:
                        needs.scores.append(("VolumeBinding", node.name, _score(usages)))
                if needs.mirrored and any(each.is_mirrored for each in to_provision):
                    mirrored[node.name] = [each for each in to_provision if each.is_mirrored]
        needs.nodes.append((frozenset(with_volumes), NO_VOLUME))
        if mirrored:
            self._add_mirror_support(needs, mirrored.keys())
        if len(with_space) < len(with_volumes):
            needs.nodes.append((frozenset(with_space), NO_SPACE))
        if mirrored:
            self._add_second_copy(needs, mirrored)

    def _add_mirror_support(self, needs: VolumeNeeds, names: Iterable[str]) -> None:
        """Excludes the named nodes that do not support mirrored volumes, with what each of them lacks."""
        by_reason: dict[str, set[str]] = {}
        for name in names:
            if why := self._view.nodes[name].why_no_mirrors:
                by_reason.setdefault(why, set()).add(name)
        for why, lacking in by_reason.items():
            reason = f"node(s) didn't support mirrored volumes ({why})"
            needs.nodes.append((frozenset(self._view.nodes.keys() - lacking), reason))

    def _add_second_copy(self, needs: VolumeNeeds, mirrored: Mapping[str, Sequence["_ClaimOptions"]]) -> None:
        """Excludes each node of `mirrored` if no other one could take the second copies of the volumes."""
        peers: list[str] = []
        for name, claim_options in mirrored.items():
            node = self._view.nodes[name]
            is_usable = node.ready and not node.unschedulable and not node.why_no_mirrors
            if is_usable and self._pools_with_room(needs, claim_options, node) is not None:
                peers.append(name)
            if len(peers) == 2:
                # Every node differs from at least one of these two.
                return
        alone = peers or mirrored.keys()
        needs.nodes.append((frozenset(self._view.nodes.keys() - alone), NO_SECOND_NODE))

    def _options_of(self, needs: VolumeNeeds, claim: storage.PersistentVolumeClaim) -> "_ClaimOptions":
        """Returns how a claim can get a volume. It may set the obstacle or the message in `needs`."""
        name = claim.metadata.name
        storage_class = self._caches.class_of(claim)
        size_bytes = volumes.storage_bytes(claim.spec.resources.requests)
        matching_volumes = []
        if matching.may_take_free_volume(claim, storage_class):
            free = self._caches.free_volumes(volumes.storage_class_name_of(claim))
            matching_volumes = matching.suitable_volumes(claim, free)
        if storage_class is None:
            return _ClaimOptions(matching_volumes, size_bytes)
        if why := matching.why_not_provisioned(claim, storage_class):
            if not matching_volumes:
                needs.obstacle = f'no persistentvolume suits the claim "{name}", and {why}'
                needs.exclusive_users.clear()
            return _ClaimOptions(matching_volumes, size_bytes)
        if program := matching.awaited_program(claim):
            needs.provisioner_message = f'persistentvolumeclaim "{name}" waits for {program}'
        elif volumes.is_external(storage_class) and not matching_volumes:
            needs.provisioner_message = (
                f'persistentvolumeclaim "{name}" {matching.waiting_for_provisioner_message(storage_class)}'
            )
        is_mirrored = volumes.is_mirrored_class(storage_class)
        if is_mirrored:
            needs.mirrored.append(claim)
        return _ClaimOptions(
            matching_volumes,
            size_bytes,
            storage_class,
            is_mirrored=is_mirrored,
            folder=volumes.checked_folder(storage_class),
            reserves=volumes.space_rule(storage_class) == volumes.SPACE_RESERVED,
            assumed_node=self.space.assumed_node(claim),
            external_class=volumes.storage_class_name_of(claim) if volumes.is_external(storage_class) else "",
        )

    def _pools_with_room(
        self, needs: VolumeNeeds, claim_options: Sequence["_ClaimOptions"], node: NodeView
    ) -> list["_Usage"] | None:
        """Returns what these new volumes would take of each disk and CSI pool whose free space is known.

        The result is None if one of those is too full. A full disk is added to `needs.refused`.
        """
        by_class: dict[str, _Usage] = {}
        # By folder: (whether `_ClaimOptions.reserves` is set for any of its claims, the total size in bytes).
        wanted: dict[str, tuple[bool, int]] = {}
        for options in claim_options:
            # The tracker already counts this claim on this node, so checking it would count its size twice.
            if options.assumed_node == node.name:
                continue
            if options.folder is not None:
                reserves, size = wanted.get(options.folder, (False, 0))
                wanted[options.folder] = reserves or options.reserves, size + options.size_bytes
                continue
            name = options.external_class
            free = self.space.driver_free_bytes(name, options.size_bytes, node.labels)
            if free is None:
                return None
            if free < UNLIMITED:
                earlier = by_class[name].requested_bytes if name in by_class else 0
                by_class[name] = _Usage(earlier + options.size_bytes, free)
        usages = list(by_class.values())
        for folder, (reserves, size) in wanted.items():
            # For the default folder, in the agent's data directory, this counts as the disk's size.
            allocatable = node.allocatable.get("ephemeral-storage", UNLIMITED)
            demand = DiskDemand(node.name, folder, reserves, allocatable, size)
            if needs.mirrored and any(each.is_mirrored and each.folder == folder for each in claim_options):
                demand = self.space.with_reserve(demand)
            available = self.space.available_bytes(demand)
            if available < demand.requested_bytes:
                needs.refused.append(demand)
                return None
            usages.append(_Usage(demand.requested_bytes, available))
        return usages


def _why_unbound(claim: storage.PersistentVolumeClaim, storage_class: storage.StorageClass | None) -> str:
    """Explains why a claim that does not wait for a pod has no volume."""
    hint = f"see `orchestra describe pvc {claim.metadata.name}`"
    if storage_class is not None and volumes.is_external(storage_class):
        return f"{matching.waiting_for_provisioner_message(storage_class)}: {hint}"
    return f"is not bound: {hint}"


@dataclass(frozen=True, slots=True)
class _ClaimOptions:
    """The ways in which an unbound claim can get a volume: an existing one, or a newly provisioned one."""

    # The available volumes that satisfy the claim.
    matching_volumes: Sequence[storage.PersistentVolume]
    size_bytes: int
    # The class that can provision a volume for the claim, or None. The other fields describe that volume.
    storage_class: storage.StorageClass | None = None
    is_mirrored: bool = False
    # The folder whose disk must have space, or None if Orchestra does not check the disk.
    folder: str | None = None
    # If False, the claim only has to fit into the disk's free space. If True, each existing volume also
    # reserves its full size: on a 100 GiB disk, an empty 80 GiB volume leaves no room for a 30 GiB claim.
    reserves: bool = False
    # The node against whose space the claim is counted already, or "".
    assumed_node: str = ""
    # The name of the class if it has an external provisioner, or "".
    external_class: str = ""


class _Usage(NamedTuple):
    """What claims would take of an existing volume, of a disk's free space, or of a CSI driver's pool."""

    requested_bytes: int
    capacity_bytes: int


def _score(usages: Sequence[_Usage]) -> int:
    """Returns the mean percentage that the claims leave free."""
    taken = (MAX_SCORE * requested // max(requested, capacity, 1) for requested, capacity in usages)
    return MAX_SCORE - round(sum(taken) / len(usages))


def _assign_volumes(
    claim_options: Sequence[_ClaimOptions], node: NodeView
) -> tuple[list[_Usage], list[_ClaimOptions]] | None:
    """Returns the use of the existing volumes that claims would get on a node, and the claims left over.

    Those need new volumes. The result is None if a claim can get no volume there.
    """
    taken: dict[str, _Usage] = {}
    to_provision = []
    for options in claim_options:
        volume = None
        if options.matching_volumes:
            reachable = (each for each in options.matching_volumes if matching.is_reachable(each, node))
            volume = next((each for each in reachable if each.metadata.name not in taken), None)
        if volume is not None:
            capacity_bytes = volumes.storage_bytes(volume.spec.capacity)
            taken[volume.metadata.name] = _Usage(options.size_bytes, capacity_bytes)
        elif options.storage_class is not None and matching.is_in_topology(
            options.storage_class, node.labels
        ):
            to_provision.append(options)
        else:
            return None
    return list(taken.values()), to_provision
