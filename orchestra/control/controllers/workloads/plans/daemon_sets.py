"""The plan of a DaemonSet for one node. `daemon_set_rollouts` sums the plans of all nodes.

Source: Kubernetes' pkg/controller/daemon. Unlike there, a node that is not ready gets no pod whatever the
template tolerates, so that a dead machine does not hold up later updates.
"""

from collections.abc import Sequence

from orchestra.base.records import dataclass
from orchestra.control.controllers.node.plans import lifecycle
from orchestra.control.controllers.plans.ownership import plan_ownership
from orchestra.control.controllers.plans.pods import (
    is_active,
    is_available,
    is_deleting,
    is_finished,
    is_ready,
    pod_from_template,
)
from orchestra.control.controllers.workloads.plans.replica_sets import next_available_at, ready_in_future
from orchestra.objects.pods.placement import pin_to_node, pinned_node, selects_node
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.strategies.daemon_set import GENERATION_LABEL, uses_surge
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL
from orchestra.pb import apps, core

_NO_NETWORK = lifecycle.PRESSURE_TAINTS["NetworkUnavailable"]
# No other node can take over a daemon's pod, so the pod tolerates the troubles of its own node.
_TOLERATED = (
    (lifecycle.NOT_READY_TAINT, lifecycle.NO_EXECUTE),
    (lifecycle.UNREACHABLE_TAINT, lifecycle.NO_EXECUTE),
    (lifecycle.UNSCHEDULABLE_TAINT, lifecycle.NO_SCHEDULE),
    *((key, lifecycle.NO_SCHEDULE) for key in lifecycle.PRESSURE_TAINTS.values()),
)


class Daemon:
    """One generation of a DaemonSet: the pods that it makes, and the nodes that it runs on."""

    def __init__(self, owner: apps.DaemonSet, revision: str) -> None:
        self.owner = owner
        # The hash of the DaemonSet's template.
        self.revision = revision
        self.rolls = owner.spec.updateStrategy.type == "RollingUpdate"
        self.surges = uses_surge(owner)
        self._generation = str(owner.metadata.generation)
        self._pod = pod_from_template(owner)
        self._pod.metadata.labels.update({REVISION_LABEL: revision, GENERATION_LABEL: self._generation})
        _add_tolerations(self._pod.spec)

    def pod_for(self, node: str) -> core.Pod:
        """Builds a pod for a node. The scheduler binds it, and so checks the node's resources and ports."""
        pod = core.Pod()
        pod.CopyFrom(self._pod)
        pin_to_node(pod.spec, node)
        return pod

    def is_current(self, pod: core.Pod) -> bool:
        """Whether a pod has the present template."""
        return revision_of(pod) == self.revision

    def has_created(self, pod: core.Pod) -> bool:
        """Whether a pod was created since the spec last changed."""
        return pod.metadata.labels.get(GENERATION_LABEL) == self._generation

    def may_stay_on(self, node: core.Node) -> bool:
        """Whether a node keeps the pod that it has."""
        return selects_node(self._pod.spec, node) and self._tolerates(node, lifecycle.NO_EXECUTE)

    def may_start_on(self, node: core.Node) -> bool:
        """Whether a node is to have a pod."""
        return is_ready(node) and self._tolerates(node, lifecycle.NO_SCHEDULE) and self.may_stay_on(node)

    def _tolerates(self, node: core.Node, effect: str) -> bool:
        taints = (taint for taint in node.spec.taints if taint.effect == effect)
        return all(
            any(lifecycle.tolerates(each, taint) for each in self._pod.spec.tolerations) for taint in taints
        )


def _add_tolerations(spec: core.PodSpec) -> None:
    added = [(key, effect) for key, effect in _TOLERATED if key != _NO_NETWORK or spec.hostNetwork]
    own = [each for each in spec.tolerations if (each.key, each.effect) not in added]
    del spec.tolerations[:]
    spec.tolerations.extend(own)
    spec.tolerations.extend(
        core.Toleration(key=key, operator="Exists", effect=effect) for key, effect in added
    )


def node_of(pod: core.Pod) -> str:
    """The node that a pod is on or waits for, "" if there is none."""
    return pod.spec.nodeName or pinned_node(pod.spec.affinity.nodeAffinity)


def revision_of(pod: core.Pod) -> str:
    """The hash of the template that a pod was made from."""
    return pod.metadata.labels.get(REVISION_LABEL, "")


def node_matters(old: core.Node | None, new: core.Node | None) -> bool:
    """Whether a change of a node can change which daemons it runs."""
    if old is None or new is None:
        return True
    return (
        is_ready(old) != is_ready(new)
        or old.spec.taints != new.spec.taints
        or old.metadata.labels != new.metadata.labels
    )


@dataclass(slots=True)
class DaemonPlan:
    """The plan for one node: the actions that need not wait for other nodes, and how the node is counted."""

    create: bool = False
    delete: tuple[core.Pod, ...] = ()
    remove: tuple[core.Pod, ...] = ()
    release: tuple[core.Pod, ...] = ()
    reset_ready: tuple[core.Pod, ...] = ()
    # The available old pod that a rolling update replaces when it is this node's turn.
    outdated: core.Pod | None = None
    # Whether the node counts against maxUnavailable or maxSurge.
    in_update: bool = False
    # The fields of the DaemonSet's status that count this node.
    counted: tuple[str, ...] = ()
    # The revisions of the node's pods.
    revisions: tuple[str, ...] = ()
    # The wall time at which a ready pod becomes available.
    available_at_ns: int | None = None

    @property
    def acts(self) -> bool:
        """Whether there is anything to do."""
        return bool(self.create or self.delete or self.remove or self.release or self.reset_ready)


def plan(
    daemon: Daemon, node: core.Node | None, pods: Sequence[core.Pod], now_ns: int, *, held: bool = False
) -> DaemonPlan:
    """Plans for one node. `node` is None if the Node does not exist.

    `pods` are the DaemonSet's pods on that node, and `now_ns` is wall time. `held` means that a new pod has
    to wait because of the back-off.
    """
    claimed = plan_ownership(daemon.owner, pods)
    seconds = daemon.owner.spec.minReadySeconds
    active = sorted(filter(is_active, claimed.owned), key=_rank)
    available = [pod for pod in active if is_available(pod, seconds, now_ns)]
    wanted = node is not None and daemon.may_start_on(node)
    if wanted and any(map(is_marked_node_lost, active)):
        # The node is back and has yet to report. Its old pod probably works, and has to wait for its turn.
        made = DaemonPlan(in_update=True)
    elif wanted:
        stopping = any(is_deleting(pod) and not is_finished(pod) for pod in claimed.owned)
        made = (_beside if daemon.surges else _in_place)(daemon, active, available, stopping)
    elif node is not None and daemon.may_stay_on(node):
        # The update may be what has cut the node off. Then it must not go on to the next one.
        made = DaemonPlan(in_update=any(daemon.has_created(pod) and pod not in available for pod in active))
    else:
        made = DaemonPlan(delete=tuple(active))
    if held and wanted:
        # The failed pod stays for its reason and logs. It keeps the node's turn, so a bad update stops here.
        made.in_update |= made.outdated is not None
        made.create = False
        made.outdated = None
    else:
        made.remove = tuple(pod for pod in claimed.owned if is_finished(pod) and not is_deleting(pod))
    made.release = claimed.release
    made.reset_ready = ready_in_future(active, seconds, now_ns)
    # The status counts a terminating pod until it has ended, as in Kubernetes.
    running = [pod for pod in claimed.owned if not is_finished(pod)]
    made.counted = _counted(
        daemon, wanted, running, any(is_available(pod, seconds, now_ns) for pod in running)
    )
    made.revisions = tuple(map(revision_of, claimed.owned))
    made.available_at_ns = next_available_at(active, seconds, now_ns)
    return made


def _rank(pod: core.Pod) -> tuple[bool, bool, int, str]:
    """Sorts the pods of one node so that the pod to keep comes first."""
    return not is_ready(pod), not pod.spec.nodeName, ns_of(pod.metadata.creationTimestamp), pod.metadata.name


def _in_place(
    daemon: Daemon, active: list[core.Pod], available: list[core.Pod], stopping: bool
) -> DaemonPlan:
    """Plans a node without surge: the new pod is created only once the old one is gone."""
    if not active:
        return DaemonPlan(create=not stopping, in_update=True)
    kept = (available or active)[0]
    is_old = daemon.rolls and not daemon.is_current(kept)
    if is_old and not available:
        return DaemonPlan(delete=tuple(active), in_update=True)
    surplus = tuple(pod for pod in active if pod is not kept)
    return DaemonPlan(delete=surplus, outdated=kept if is_old else None, in_update=not available)


def _beside(daemon: Daemon, active: list[core.Pod], available: list[core.Pod], stopping: bool) -> DaemonPlan:
    """Plans a node with surge: an available old pod is deleted only once the new one is available."""
    new = next((pod for pod in (*available, *active) if daemon.is_current(pod)), None)
    old = None if new in available else next((pod for pod in available if not daemon.is_current(pod)), None)
    surplus = tuple(pod for pod in active if pod is not new and pod is not old)
    crowded = stopping or bool(surplus)
    waits = new is None and old is not None and not crowded
    return DaemonPlan(
        create=new is None and old is None,
        delete=surplus,
        outdated=old if waits else None,
        in_update=crowded or not (waits or new in available),
    )


def _counted(daemon: Daemon, wanted: bool, pods: Sequence[core.Pod], available: bool) -> tuple[str, ...]:
    if not wanted:
        return ("numberMisscheduled",) if pods else ()
    fields = {
        "desiredNumberScheduled": True,
        "currentNumberScheduled": bool(pods),
        "updatedNumberScheduled": bool(pods) and all(map(daemon.is_current, pods)),
        "numberReady": any(map(is_ready, pods)),
        "numberAvailable": available,
        "numberUnavailable": not available,
    }
    return tuple(name for name, counts in fields.items() if counts)
