"""The pods that a question is about, and the order in which their controller would have them placed."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, TypeAlias

from orchestra.base.records import dataclass
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.label_keys import affinity_terms
from orchestra.objects.pods.placement import pinned_node
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec

SpecEdit: TypeAlias = Callable[[core.PodSpec], None]

_NEXT_REVISION: Final = "next"
_DRAFT: Final = "draft/"


class ReplacementOrder(Enum):
    """How a controller replaces its pods."""

    # As a Deployment: any old pod leaves as soon as enough others are available.
    COUNTED = auto()
    # As a StatefulSet: the old pod of the same name leaves first.
    BY_NAME = auto()
    # As a DaemonSet: the old pod on the same node leaves first, and no pod waits for another one.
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
    # The pods of the present template that have a node.
    placed: Sequence[core.Pod] = ()
    # The pods of the present template that need a node, whether or not they exist yet.
    waiting: Sequence[core.Pod] = ()
    # The pods of older templates, in the order in which they leave.
    outdated: Sequence[core.Pod] = ()
    order: ReplacementOrder = ReplacementOrder.COUNTED
    # How many pods may be unavailable during a rollout.
    unavailable: int = 0
    # Whether a change of the source's template replaces the pods that exist.
    rolls: bool = False
    # The file that the source comes from, or "" if it comes from the cluster.
    file: str = ""
    # Why admission refuses to create the waiting pods, or "".
    refusal: str = ""
    # Whether an autoscaler sets the replicas, and so would undo a change of them.
    is_autoscaled: bool = False
    # The flags with which the user has chosen the cluster. Each advised command repeats them.
    flags: Sequence[str] = ()

    @property
    def replicas(self) -> int:
        """How many pods there are to be."""
        return len(self.placed) + len(self.waiting)

    def steps(self) -> Iterator[PlacementStep]:
        """Yields the waiting pods in their order, each with the old pods that make way for it."""
        if self.order is ReplacementOrder.COUNTED:
            # Old pods without a node are not available, and so they leave first.
            old = [pod.metadata.uid for pod in sorted(self.outdated, key=lambda pod: bool(pod.spec.nodeName))]
            running = sum(bool(pod.spec.nodeName) for pod in self.outdated)
            gone = 0
            for index, pod in enumerate(self.waiting):
                staying = min(running, max(0, len(self.waiting) - index - self.unavailable))
                yield PlacementStep(pod, old[gone : len(old) - staying])
                gone = len(old) - staying
            return
        slot = _node_of if self.order is ReplacementOrder.BY_NODE else _name_of
        uids = {slot(pod): [pod.metadata.uid] for pod in self.outdated}
        for pod in self.waiting:
            old = uids.get(slot(pod), [])
            yield PlacementStep(pod, old) if self.unavailable else PlacementStep(pod, (), old)

    def edited(self, edits: Sequence[SpecEdit]) -> "SchedulingSubject":
        """Returns the subject after a change of its pods' spec, which may start a rollout."""
        replaced = self.placed if self.rolls else ()
        renewed = [_edited_pod(pod, edits, rolls=self.rolls) for pod in (*self.waiting, *replaced)]
        if not self.rolls:
            return replace(self, waiting=renewed)
        return replace(self, placed=(), waiting=renewed, outdated=(*self.outdated, *self.waiting, *replaced))


def draft_uid(name: str) -> str:
    """Returns the uid of a pod or a claim that does not exist, by a name that is unique to it."""
    return f"{_DRAFT}{name}"


def is_draft(obj: ApiObject) -> bool:
    """Whether a pod or a claim exists only in a rehearsal."""
    return bool(obj.metadata.uid.startswith(_DRAFT))


def _node_of(pod: core.Pod) -> str:
    return pod.spec.nodeName or pinned_node(pod.spec.affinity.nodeAffinity)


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
    fresh = without_node(pod) if rolls else copy_of(pod)
    for edit in edits:
        edit(fresh.spec)
    if not rolls:
        return fresh
    fresh.metadata.uid = draft_uid(pod.metadata.uid)
    # A new template has a new hash, which matchLabelKeys copies into selectors.
    terms: list[core.PodAffinityTerm | core.TopologySpreadConstraint] = [*affinity_terms(fresh.spec)]
    terms += fresh.spec.topologySpreadConstraints
    for key in {HASH_LABEL, REVISION_LABEL}.intersection(fresh.metadata.labels):
        for term in terms:
            for each in term.labelSelector.matchExpressions:
                if each.key == key and each.values == [fresh.metadata.labels[key]]:
                    each.values[0] = _NEXT_REVISION
        fresh.metadata.labels[key] = _NEXT_REVISION
    return fresh
