"""A simulated copy of the cluster, on which `orchestra why` tries changes and then undoes them.

It runs the scheduler's own SchedulingCycle on a ClusterView that is built from a snapshot of API objects. A
"trial" is a `with` block whose changes are undone at its end.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Protocol

from orchestra.control.home.applications import reported_standing
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import PodShape, shape_of
from orchestra.control.scheduling.plugins.home import kept_at_home
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.admission.priorities import USER_PRIORITY_MAX
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.resources import may_need_claims
from orchestra.objects.policies import amounts, limit_ranges, quotas
from orchestra.objects.quantity import ZERO
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes import claim_names
from orchestra.pb import core, networking, policy

if TYPE_CHECKING:
    from orchestra.control.scheduling.devices.simulation import SimulatedDevices

# A quota stops counting a terminating pod once its grace period is over. The simulation passes this as the
# current time, so that no grace period is over and all terminating pods count.
_BEFORE_ALL_DELETIONS_NS = 0


class SimulatedStorage(Protocol):
    """The claims and volumes of the simulated cluster.

    The methods that return a context manager make a change, and undo it on exit.
    """

    def constrain(self, view: ClusterView, pod: core.Pod, shape: PodShape) -> tuple[PodShape, str]:
        """Returns the shape with the constraints and scores of a pod's claims, and their obstacle."""
        ...

    def shortages(self, view: ClusterView, pod: core.Pod) -> Mapping[str, tuple[int, int]]:
        """Returns (needed bytes, free bytes) for each node that lacks space for a pod's claims."""
        ...

    def used_by(self, view: ClusterView, pod: core.Pod, node: str) -> AbstractContextManager[None]:
        """Records that a pod is placed on a node, where its new volumes take space."""
        ...

    def claim_nodes(self, pod: core.Pod) -> Mapping[str, str]:
        """Returns the node that has the data of each claim of a pod, for the claims that can be moved.

        Unlike Kubernetes, Orchestra can move a volume to another node, if it has provisioned that volume.
        """
        ...

    def moved(self, namespace: str, claim: str, node: str) -> AbstractContextManager[None]:
        """Moves the data of a claim to a node."""
        ...


@dataclass(slots=True)
class ClusterSnapshot:
    """The API objects that scheduling depends on, as far as the user may read them."""

    nodes: Sequence[core.Node] = ()
    pods: Sequence[core.Pod] = ()
    namespaces: Sequence[core.Namespace] = ()
    policies: Sequence[networking.NetworkPolicy] = ()
    budgets: Sequence[policy.PodDisruptionBudget] = ()
    quotas: Sequence[core.ResourceQuota] = ()
    limit_ranges: Sequence[core.LimitRange] = ()
    # None if the pods to be scheduled have no claims, or if the user may not list the storage objects.
    storage: SimulatedStorage | None = None
    # Likewise for ResourceClaims and the devices that they can get.
    devices: "SimulatedDevices | None" = None
    # The resources that the user may not list, such as "nodes". If there are any, the snapshot is incomplete.
    hidden: list[str] = field(default_factory=list)


class SimulatedCluster:
    """The scheduler's view of a snapshot. A change within `trial` is undone at the end of the block."""

    def __init__(self, snapshot: ClusterSnapshot) -> None:
        self.snapshot = snapshot
        self.view = ClusterView()
        self.cycle = SchedulingCycle(self.view)
        self.nodes = {node.metadata.name: node for node in snapshot.nodes}
        # All pods that have not finished, by uid.
        self.pods: dict[str, core.Pod] = {}
        # PodDisruptionBudgets by namespace.
        self.budgets: defaultdict[str, list[policy.PodDisruptionBudget]] = defaultdict(list)
        for budget in snapshot.budgets:
            self.budgets[budget.metadata.namespace].append(budget)
        # Unlike Kubernetes' scheduler, ours keeps a pod that a NetworkPolicy selects off the nodes that
        # cannot enforce NetworkPolicies.
        self._selections = PolicySelections(snapshot.policies)
        # The simulated `status.used` of each of the snapshot's quotas, in the same order.
        self._quota_usage = [amounts.parse_amounts(quota.status.used) for quota in snapshot.quotas]
        # Why the scheduler keeps pods at home, by `_family_of`.
        self._standings = {
            _family_of(pod): standing for pod in snapshot.pods if (standing := reported_standing(pod))
        }
        self._undo = ExitStack()
        # A lower bound on the priorities of the pods on nodes. A pending pod can preempt only if its own
        # priority is higher. `_put` lowers the bound when it places a pod, and nothing raises it again.
        self.lowest_priority = USER_PRIORITY_MAX
        for namespace in snapshot.namespaces:
            self.view.set_namespace(namespace.metadata.name, dict(namespace.metadata.labels))
        for node in snapshot.nodes:
            self.view.set_node(node)
        for pod in snapshot.pods:
            if pod.status.phase not in FINISHED:
                # As in the scheduler, a pod that has preempted others already counts on its nominated node.
                self._put(pod.metadata.uid, pod, pod.spec.nodeName or pod.status.nominatedNodeName)

    @contextmanager
    def trial(self) -> Iterator[None]:
        """Undoes all changes of the block at its end. Trials can be nested."""
        outer, self._undo = self._undo, ExitStack()
        # A new cycle starts from the same seed for breaking ties, so that equal trials have equal results.
        self.cycle = SchedulingCycle(self.view)
        try:
            with self._undo:
                yield
        finally:
            self._undo = outer

    def during_trial(self, change: AbstractContextManager[None]) -> None:
        """Enters a context manager, and exits it at the end of the current trial."""
        self._undo.enter_context(change)

    def pods_on(self, node: str) -> Sequence[core.Pod]:
        """Returns the pods that use resources on a node."""
        return [self.pods[uid] for uid in self.view.pods_on(node)]

    def display_name(self, namespace: str, uid: str) -> str:
        """Returns a pod's name, prefixed with its namespace if that differs from `namespace`."""
        return name_of(self.pods[uid]).removeprefix(f"{namespace}/")

    def shape(self, pod: core.Pod) -> tuple[PodShape, str]:
        """Returns the shape of a pending pod, and why its claims allow no node at all (or "")."""
        selecting_policy_name = self._selections.first_of(pod)
        shape = shape_of(pod, selecting_policy_name)
        obstacle = ""
        if self.snapshot.storage is not None and claim_names(pod):
            shape, obstacle = self.snapshot.storage.constrain(self.view, pod, shape)
        shape = kept_at_home(shape, pod, self._standings.get(_family_of(pod)), self.nodes)
        if self.snapshot.devices is not None and may_need_claims(pod) and not obstacle:
            needs = self.snapshot.devices.needs(self.cycle, pod, shape)
            obstacle = needs.obstacle
            shape = needs.constrain(shape)
        return shape, obstacle

    def admission_refusal(self, pod: core.Pod) -> str:
        """Returns why a LimitRange or a quota refuses a new or changed pod, or ""."""
        old = self.pods.get(pod.metadata.uid)
        namespace = pod.metadata.namespace
        if old is not None and old.spec.containers == pod.spec.containers:
            return ""
        ranges = [each for each in self.snapshot.limit_ranges if each.metadata.namespace == namespace]
        found = limit_ranges.violations(pod, ranges) if ranges else []
        for quota, used in zip(self.snapshot.quotas, self._quota_usage, strict=True):
            if quota.metadata.namespace == namespace:
                more = quotas.usage_increase(quota, pod, old, now_ns=_BEFORE_ALL_DELETIONS_NS)
                found.append(quotas.why_exceeded(quota, defaultdict(lambda: ZERO, used), more))
        return next(filter(None, found), "")

    def set_pod(self, uid: str, pod: core.Pod | None, node: str = "") -> None:
        """Adds, changes or moves a pod, or removes it if `pod` is None. With `node` "", it is pending."""
        old = self.pods.get(uid)
        self._undo.callback(self._put, uid, old, self.view.node_of(uid) or "")
        self._undo.callback(partial(setattr, self, "_quota_usage", self._quota_usage))
        self._quota_usage = [
            _quota_usage_after(quota, _quota_usage_after(quota, used, old, -1), pod, 1)
            for quota, used in zip(self.snapshot.quotas, self._quota_usage, strict=True)
        ]
        devices = self.snapshot.devices
        if devices is not None and node != self.view.node_of(uid):
            self._undo.callback(devices.roll_back, devices.checkpoint())
            if old is not None and may_need_claims(old):
                devices.release(old)
            if pod is not None and may_need_claims(pod) and node in self.nodes:
                devices.place(self.cycle, pod, node)
        self._put(uid, pod, node)

    def _put(self, uid: str, pod: core.Pod | None, node: str) -> None:
        """Takes a pod off its previous node, and then places it on `node`, or forgets it if `pod` is None."""
        self.view.release(uid)
        if pod is None:
            self.pods.pop(uid, None)
            return
        self.pods[uid] = pod
        if node in self.nodes:
            self.view.place(uid, node, shape_of(pod))
            self.lowest_priority = min(self.lowest_priority, pod.spec.priority)

    def set_node(self, node: core.Node) -> None:
        """Adds or changes a node."""
        name = node.metadata.name
        old = self.nodes.get(name)
        self._undo.callback(partial(self._drop_node, name) if old is None else partial(self._put_node, old))
        self._put_node(node)

    def edit_node(self, name: str, edit: Callable[[core.Node], None]) -> None:
        """Changes a node by a function that edits a copy of it."""
        node = core.Node()
        node.CopyFrom(self.nodes[name])
        edit(node)
        self.set_node(node)

    def _put_node(self, node: core.Node) -> None:
        self.nodes[node.metadata.name] = node
        self.view.set_node(node)

    def _drop_node(self, name: str) -> None:
        del self.nodes[name]
        self.view.remove_node(name)


def _family_of(pod: core.Pod) -> str:
    """Returns a text that a pod shares with its replicas."""
    return next((each.uid for each in pod.metadata.ownerReferences if each.controller), name_of(pod))


def _quota_usage_after(
    quota: core.ResourceQuota, used: amounts.Amounts, pod: core.Pod | None, sign: int
) -> amounts.Amounts:
    """Returns the usage of a quota with a pod added (sign 1) or removed (sign -1)."""
    if pod is None or pod.metadata.namespace != quota.metadata.namespace:
        return used
    pod_usage = quotas.usage_increase(quota, pod, old=None, now_ns=_BEFORE_ALL_DELETIONS_NS)
    return used | {
        name: used.get(name, ZERO) + (amount if sign > 0 else -amount) for name, amount in pod_usage.items()
    }
