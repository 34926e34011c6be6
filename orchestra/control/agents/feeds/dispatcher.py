"""Sends agents what they need to know of the cluster, as orders.

A pod goes to its node's agent, after its policies and the ConfigMaps and Secrets that it refers to; no other
node gets these. Services, EndpointSlices and the pod network go to every agent, by `Rounds`.
"""

from collections.abc import Callable, Hashable, Iterable
from typing import Final

from orchestra.control.agents.delivery.outbox import object_key, order
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_table import ALL_PODS
from orchestra.control.agents.feeds.config import ConfigFeed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.drains import ready_uids, stopping_uids
from orchestra.control.agents.feeds.network import NetworkFeed
from orchestra.control.agents.feeds.policies import PolicyFeed
from orchestra.control.agents.feeds.volumes import VolumeFeed
from orchestra.control.agents.sessions import Sessions
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.plans.service_selectors import Selections
from orchestra.control.controllers.plans import pods as podq
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.objects.kinds import (
    DEPLOYMENT,
    ENDPOINT_SLICE,
    POD,
    REPLICA_SET,
    SERVICE,
    ApiObject,
    ObjectT,
    kind_of,
)
from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.objects.pods.readiness import is_marked_node_lost, readiness_gate_statuses
from orchestra.objects.pods.token_volume import for_agent
from orchestra.objects.workloads.scale_to_zero import WAKES, service_may_sleep
from orchestra.pb import core, discovery
from orchestra.store.informer import BY_NODE, Informer, Informers

# Index of EndpointSlices by the uids of the pods that they list as terminating.
_BY_STOPPING: Final = "stopping"


def _stopping(endpoints: discovery.EndpointSlice) -> Iterable[str]:
    return sorted(stopping_uids(endpoints))


def _owner(obj: ApiObject, owners: Informer[ObjectT]) -> ObjectT | None:
    """Returns an object's controller, if it is among `owners` and is not being deleted."""
    reference = controller_of(obj.metadata)
    if reference is None:
        return None
    found = owners.get(obj.metadata.namespace, reference.name)
    if found is None or found.metadata.uid != reference.uid or found.metadata.HasField("deletionTimestamp"):
        return None
    return found


class Feed:
    """Turns the informers' changes into orders, and tells the DrainNotifier of pods and slices."""

    def __init__(
        self, informers: Informers, sessions: Sessions, rounds: Rounds, draining: DrainNotifier
    ) -> None:
        self.pods = informers.of(POD)
        self.network = NetworkFeed(informers, sessions, rounds)
        self._volumes = VolumeFeed(informers, sessions)
        self.policies = PolicyFeed(informers, sessions, lambda pod: self._send_pod(pod.spec.nodeName, pod))
        self._services = informers.of(SERVICE)
        self._selections = Selections()
        self._slices = informers.of(ENDPOINT_SLICE)
        self._slices.add_index(_BY_STOPPING, _stopping)
        self._slices.add_index(BY_SERVICE, service_of)
        self._replica_sets = informers.of(REPLICA_SET)
        self._deployments = informers.of(DEPLOYMENT)
        self._configs = ConfigFeed(informers, sessions)
        self._sessions = sessions
        self._draining = draining
        self._rounds = rounds
        self._unsubscribe: list[Callable[[], None]] = []
        # By uid: the pods that are being deleted, until this master leads. It is None from then on.
        self._found_stopping: dict[str, core.Pod] | None = {}

    def start(self) -> None:
        """Subscribes to the informers; objects that exist count as new."""
        self._unsubscribe = [
            *self.network.subscribe(),
            *self._volumes.subscribe(),
            self._services.subscribe(self._selections.service_changed),
            self._services.subscribe(self._service_changed),
            self._slices.subscribe(self._slice_changed),
            *self._configs.subscribe(),
            self.pods.subscribe(self._pod_changed),
            *self.policies.subscribe(),
        ]
        self._rounds.subscribed()

    def lead(self) -> None:
        """Begins to drain the pods whose deletion began before this master led."""
        self._draining.lead()
        found, self._found_stopping = self._found_stopping or {}, None
        for pod in found.values():
            self._pod_stopping(pod, is_first_sight=True)

    def stop(self) -> None:
        """Unsubscribes."""
        for unsubscribe in self._unsubscribe:
            unsubscribe()
        self._unsubscribe = []

    async def wait_current(self, revision: int) -> None:
        """Returns once the informers have seen everything up to a revision. Raises: DeadlineExceeded."""
        informers: tuple[Informer, ...] = (
            self.pods,
            self._services,
            self._slices,
            *self._configs.informers,
            *self.network.informers,
            *self._volumes.informers,
            *self.policies.informers,
        )
        for informer in informers:
            await informer.wait_revision(revision)
        await self.policies.settled()

    def snapshot(self, node: str, *, keeps_pods: bool = False) -> dict[Hashable, bytes]:
        """Returns the orders that a newly connected agent needs, and other agents do not.

        With `keeps_pods`, the agent has its pods, and needs only what they refer to.
        """
        # Before the pods, which could not start without them.
        snapshot = self.network.snapshot(node) | self._volumes.snapshot(node) | self._configs.snapshot(node)
        if keeps_pods:
            return snapshot
        pods = self.pods.by_index(BY_NODE, node)
        session = self._sessions.get(node)
        if session is not None and self._rounds.table.unsealed:
            session.outbox.expect_pods(pod.metadata.namespace for pod in pods)
        for pod in map(for_agent, filter(None, map(self.policies.released, pods))):
            snapshot[object_key(pod)] = order(session.clock.pod_for_node(pod) if session is not None else pod)
        return snapshot

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        before = old.spec.nodeName if old is not None else ""
        after = new.spec.nodeName if new is not None else ""
        if not before and not after:
            return
        is_held = self.policies.pod_changed(old, new)
        if old is not None and before and before != after:
            self._send_pod(before, old, removed=True)
        has_new_spec = before != after or old is None or new is None or old.spec != new.spec
        if has_new_spec:
            self._volumes.spec_changed(old, new)
            self._configs.spec_changed(old, new)
        is_wanted = not is_held and self._sessions.get(after) is not None
        if new is not None and is_wanted and (has_new_spec or old is None or _concerns_agent(old, new)):
            self._send_pod(after, new)
        if new is None:
            assert old is not None
            self._pod_gone(old)
        elif new.metadata.HasField("deletionTimestamp") and after:
            self._pod_stopping(new, is_first_sight=old is None)

    def _pod_stopping(self, pod: core.Pod, *, is_first_sight: bool) -> None:
        """Tells the report writer and the DrainNotifier that a pod is being deleted.

        `is_first_sight` means that the pod was already being deleted when this master began to lead.
        """
        if self._found_stopping is not None:
            self._found_stopping[pod.metadata.uid] = pod
            return
        session = self._sessions.get(pod.spec.nodeName)
        slice_due = self._is_slice_due(pod)
        if session is not None:
            session.pod_reports.pod_stopping(pod)
        self._draining.pod_stopping(pod, until_deadline=is_first_sight, slice_due=slice_due)

    def _pod_gone(self, pod: core.Pod) -> None:
        if self._found_stopping:
            self._found_stopping.pop(pod.metadata.uid, None)
        self._draining.drains.pod_gone(pod.metadata.uid)
        session = self._sessions.get(pod.spec.nodeName)
        if session is not None:
            session.pod_reports.pod_gone(pod.metadata.uid)

    def _is_slice_due(self, pod: core.Pod) -> bool:
        """Whether a slice has yet to list the pod as terminating, and may list it as ready before that.

        So it is when the pod is ready, a Service selects it, and no known slice lists it as terminating.
        """
        uid = pod.metadata.uid
        if self._draining.drains.is_listed(uid) or not podq.is_ready(pod) or not pod.status.podIP:
            return False
        if self._slices.by_index(_BY_STOPPING, uid):
            return False
        return bool(self._selections.of(pod))

    def _send_pod(self, node: str, pod: core.Pod, *, removed: bool = False) -> None:
        session = self._sessions.get(node)
        if session is not None:
            sent = pod if removed else session.clock.pod_for_node(for_agent(pod))
            token = b"" if removed else session.first_token(sent)
            session.outbox.push_pod(
                object_key(pod), order(sent, removed=removed, token=token), pod.metadata.namespace
            )

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        # A pod has variables for the Services of its namespace, and for that of the masters.
        service = new or old
        assert service is not None
        namespace = service.metadata.namespace
        name = service.metadata.name
        self._share(old, new, ALL_PODS if (namespace, name) == ("default", "kubernetes") else namespace)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        changed = new or old
        assert changed is not None
        service = next(iter(service_of(changed)), "")
        stand_ins = set() if ready_uids(new) else self._stand_ins(service)
        # First: orders carry the version that contains them.
        drained = self._draining.drains.slice_changed(old, new, service, stand_ins)
        self._share(old, new)
        if new is not None and WAKES in new.metadata.annotations:
            # Agents may hold connections for its first endpoint.
            self._rounds.hurry()
        self._draining.notify(drained)

    def _stand_ins(self, service: str) -> set[str]:
        """Returns the uids of the terminating pods that a Service falls back on until they are replaced."""
        slices = self._slices.by_index(BY_SERVICE, service)
        if any(is_ready(endpoint) for each in slices for endpoint in each.endpoints) or service_may_sleep(
            slices
        ):
            return set()
        targets = (it.targetRef for each in slices for it in each.endpoints if is_last_resort(it))
        pods = (self.pods.get(target.namespace, target.name) for target in targets)
        return {pod.metadata.uid for pod in pods if pod is not None and self._is_replaced_at_once(pod)}

    def _is_replaced_at_once(self, pod: core.Pod) -> bool:
        """Whether another pod takes a deleted pod's place, without waiting for it to end."""
        replica_set = _owner(pod, self._replica_sets)
        if replica_set is None:
            return False
        deployment = _owner(replica_set, self._deployments)
        if deployment is None or deployment.spec.strategy.type == "Recreate":
            return bool(replica_set.spec.replicas)
        # In a rolling update, the replacement belongs to another ReplicaSet.
        return bool(deployment.spec.replicas)

    def _share(self, old: ApiObject | None, new: ApiObject | None, precedes: str | None = None) -> None:
        """Passes a change on to every agent. It goes by name, because agents keep these objects by name."""
        obj = new or old
        assert obj is not None
        key = kind_of(obj).number, obj.metadata.namespace, obj.metadata.name
        if new is None:
            self._rounds.remove(key, order(obj, removed=True), precedes)
        else:
            self._rounds.put(key, order(obj, deterministic=True), int(obj.metadata.resourceVersion), precedes)


def _concerns_agent(old: core.Pod, new: core.Pod) -> bool:
    """Whether, with the same spec, more has changed than the status that the agent itself reported.

    When the master marks a pod's status as doubtful, the agent has to report it again.
    """
    before = old.metadata
    after = new.metadata
    return bool(
        before.uid != after.uid
        or before.deletionTimestamp != after.deletionTimestamp
        or before.deletionGracePeriodSeconds != after.deletionGracePeriodSeconds
        or before.labels != after.labels
        or before.annotations != after.annotations
        or (new.spec.readinessGates and readiness_gate_statuses(old) != readiness_gate_statuses(new))
        or (is_marked_node_lost(new) and not is_marked_node_lost(old))
    )
