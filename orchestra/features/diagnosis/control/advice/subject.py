"""The "subject" of `orchestra why`: the pod or workload that the user asks about, with its pods.

A subject comes from the cluster or from a manifest. The simulation schedules its pods in the order of
`steps`, which imitates the workload's controller. A "draft" is a pod or a PersistentVolumeClaim that does not
exist yet, and was built from a template for the simulation. A pod "leaves" when the rollout deletes it.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, TypeAlias

from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.label_keys import affinity_terms
from orchestra.objects.pods.placement import node_of
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec

# A function that changes a pod's spec in place.
SpecEdit: TypeAlias = Callable[[core.PodSpec], None]

# The value of the revision hash label in the pods that `SchedulingSubject.edited` creates for a rollout.
_NEXT_REVISION: Final = "next"
_DRAFT_UID_PREFIX: Final = "draft/"


class ReplacementOrder(Enum):
    """How a controller replaces its pods."""

    # Like a Deployment: old and new pods are not paired. Their numbers decide when an old pod may leave.
    COUNTED = auto()
    # Like a StatefulSet: a new pod replaces the old pod of the same name.
    BY_NAME = auto()
    # Like a DaemonSet: a new pod replaces the old pod on the same node, independently of the other nodes.
    BY_NODE = auto()


@dataclass(frozen=True, slots=True)
class PlacementStep:
    """One pod that needs a node, with the uids of the pods that leave before and after it is placed."""

    pod: core.Pod
    before: Sequence[str] = ()
    after: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class SchedulingSubject:
    """A pod, or a workload with its pods."""

    # The pod or the workload, as the cluster or a manifest has it.
    source: "ObjectWithSpec"
    # The pods of the workload's current pod template that have a node.
    placed: Sequence[core.Pod] = ()
    # The pods of that template that need a node, whether or not they exist yet.
    waiting: Sequence[core.Pod] = ()
    # The pods of older templates, in the order in which they leave.
    outdated: Sequence[core.Pod] = ()
    order: ReplacementOrder = ReplacementOrder.COUNTED
    # The rollout's maxUnavailable. For BY_NAME and BY_NODE, 0 means that an old pod leaves only after its
    # replacement is placed, and any other value that it leaves before.
    unavailable: int = 0
    # Whether a change of the source's template starts a rolling update, which replaces the existing pods.
    rolls: bool = False
    # The file that the source comes from, or "" if it comes from the cluster.
    file: str = ""
    # Why admission refuses to create the waiting pods, or "".
    refusal: str = ""
    # Whether an autoscaler sets the replicas, and so would undo a change of them.
    is_autoscaled: bool = False
    # The user's --context and --server flags, to repeat in the commands that the advice suggests.
    flags: Sequence[str] = ()

    @property
    def replicas(self) -> int:
        """The desired number of pods."""
        return len(self.placed) + len(self.waiting)

    def steps(self) -> Iterator[PlacementStep]:
        """Yields the waiting pods in order, each with the old pods that it replaces."""
        if self.order is ReplacementOrder.COUNTED:
            # Old pods without a node are not available, and so they leave first.
            old = [pod.metadata.uid for pod in sorted(self.outdated, key=lambda pod: bool(pod.spec.nodeName))]
            running = sum(bool(pod.spec.nodeName) for pod in self.outdated)
            gone_count = 0
            for index, pod in enumerate(self.waiting):
                # For availability, as many old pods must keep running as there are new pods still to be
                # placed, less maxUnavailable. The other old pods leave before this pod is placed.
                staying = min(running, max(0, len(self.waiting) - index - self.unavailable))
                yield PlacementStep(pod, before=old[gone_count : len(old) - staying])
                gone_count = len(old) - staying
            return
        identity_of = node_of if self.order is ReplacementOrder.BY_NODE else _name_of
        uids = {identity_of(pod): [pod.metadata.uid] for pod in self.outdated}
        for pod in self.waiting:
            old = uids.get(identity_of(pod), [])
            yield PlacementStep(pod, before=old) if self.unavailable else PlacementStep(pod, after=old)

    def edited(self, edits: Sequence[SpecEdit]) -> "SchedulingSubject":
        """Returns the subject after a change of its pods' spec, which may start a rollout.

        The simulation schedules the result, to find out whether that change would help.
        """
        replaced = self.placed if self.rolls else ()
        edited_pods = [_edited_pod(pod, edits, rolls=self.rolls) for pod in (*self.waiting, *replaced)]
        if not self.rolls:
            return replace(self, waiting=edited_pods)
        # In a rollout, the edited pods replace all current pods, including those that still wait for a node.
        return replace(
            self, placed=(), waiting=edited_pods, outdated=(*self.outdated, *self.waiting, *replaced)
        )


def draft_uid(name: str) -> str:
    """Returns the uid for a draft, from a name that is unique to the draft."""
    return f"{_DRAFT_UID_PREFIX}{name}"


def is_draft(obj: ApiObject) -> bool:
    """Whether a pod or a claim exists only in the simulation."""
    return bool(obj.metadata.uid.startswith(_DRAFT_UID_PREFIX))


def _name_of(pod: core.Pod) -> str:
    return pod.metadata.name


def without_node(pod: core.Pod) -> core.Pod:
    """Returns a pod as it was before it got a node."""
    fresh = core.Pod(
        metadata=pod.metadata, spec=pod.spec, status=core.PodStatus(qosClass=pod.status.qosClass)
    )
    fresh.spec.ClearField("nodeName")
    return fresh


def _edited_pod(pod: core.Pod, edits: Sequence[SpecEdit], *, rolls: bool) -> core.Pod:
    """Returns a copy of a pod with the edits. If the workload rolls, it is a draft of the next revision."""
    fresh = without_node(pod) if rolls else copy_of(pod)
    for edit in edits:
        edit(fresh.spec)
    if not rolls:
        return fresh
    fresh.metadata.uid = draft_uid(pod.metadata.uid)
    # A new template has a new hash, in the label pod-template-hash or controller-revision-hash. Replace the
    # old hash there, and in the affinity and topology spread selectors that got it through matchLabelKeys.
    terms: list[core.PodAffinityTerm | core.TopologySpreadConstraint] = [*affinity_terms(fresh.spec)]
    terms += fresh.spec.topologySpreadConstraints
    for key in {HASH_LABEL, REVISION_LABEL}.intersection(fresh.metadata.labels):
        for term in terms:
            for each in term.labelSelector.matchExpressions:
                if each.key == key and each.values == [fresh.metadata.labels[key]]:
                    each.values[0] = _NEXT_REVISION
        fresh.metadata.labels[key] = _NEXT_REVISION
    return fresh
