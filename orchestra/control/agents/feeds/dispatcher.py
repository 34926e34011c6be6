"""Turns changes of pods, Services and EndpointSlices into updates for the agents.

A pod goes only to the agent of its node, after the NetworkPolicies, volumes, ConfigMaps and Secrets that it
needs; this module drives the feeds for those. Services, EndpointSlices and the nodes' pod CIDRs go to every
agent, in rounds.

A pod is sent without its projected volume for the ServiceAccount token, because the agent can create the same
files more cheaply. `ObjectFeed` also starts the drain of each terminating pod.
"""

from collections.abc import Callable, Collection, Hashable, Iterable
from typing import Final, Protocol

from orchestra.apiserver.recorder import Recorder
from orchestra.control.agents.delivery.outbox import encode_update, object_key
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_table import ALL_PODS
from orchestra.control.agents.feeds.config import ConfigFeed
from orchestra.control.agents.feeds.drain_notifier import DrainNotifier
from orchestra.control.agents.feeds.drains import ready_uids, terminating_uids
from orchestra.control.agents.feeds.network import NetworkFeed
from orchestra.control.agents.feeds.policies import PolicyFeed
from orchestra.control.agents.feeds.slice_guard import SliceGuard
from orchestra.control.agents.feeds.volumes import VolumeFeed
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.plans.service_selectors import ServiceSelectorIndex
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.informers import BY_NODE, Informer, Informers, latest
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
from orchestra.objects.pods import readiness
from orchestra.objects.pods.readiness import is_marked_node_lost, readiness_gate_statuses
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.pods.token_volume import for_agent
from orchestra.objects.workloads.scale_to_zero import WAKES, service_may_sleep
from orchestra.pb import core, discovery

# Index of EndpointSlices by the uids of the pods that they list as terminating.
_BY_TERMINATING_POD: Final = "stopping"


def _terminating_index_keys(endpoints: discovery.EndpointSlice) -> Iterable[str]:
    return sorted(terminating_uids(endpoints))


def _owner(obj: ApiObject, owners: Informer[ObjectT]) -> ObjectT | None:
    """Returns an object's controller, if it is among `owners` and is not being deleted."""
    reference = controller_of(obj.metadata)
    if reference is None:
        return None
    found = owners.get(obj.metadata.namespace, reference.name)
    if found is None or found.metadata.uid != reference.uid or found.metadata.HasField("deletionTimestamp"):
        return None
    return found


class ProjectPods(Protocol):
    """Tells all agents about the pods that have the label of a project."""

    def pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None: ...

    def nodes_granting(self, labels: Collection[str]) -> set[str]:
        """Returns the nodes that grant access to a pod because it has one of these label keys."""
        ...


class ObjectFeed:
    """Turns the informers' changes into updates, and reports pods and EndpointSlices to the DrainNotifier."""

    def __init__(
        self,
        informers: Informers,
        sessions: SessionTable,
        rounds: Rounds,
        drain_notifier: DrainNotifier,
        on_failure: Callable[[], None],
    ) -> None:
        self.pods = informers.of(POD)
        self.network = NetworkFeed(informers, sessions, rounds)
        # It is called at the first pod of a project, and its result is kept in `project_pods`.
        self.load_project_pods: Callable[[Rounds], ProjectPods | None] = lambda rounds: None
        self.project_pods: ProjectPods | None = None
        self._volumes = VolumeFeed(informers, sessions)
        self.policies = PolicyFeed(
            informers, sessions, lambda pod: self._send_pod(pod.spec.nodeName, pod), on_failure
        )
        self._services = informers.of(SERVICE)
        self._service_selectors = ServiceSelectorIndex()
        self._slices = informers.of(ENDPOINT_SLICE)
        self._slices.add_index(_BY_TERMINATING_POD, _terminating_index_keys)
        self._slices.add_index(BY_SERVICE, service_of)
        self._guard = SliceGuard(informers, self.policies, self._send_derived, on_failure)
        self._replica_sets = informers.of(REPLICA_SET)
        self._deployments = informers.of(DEPLOYMENT)
        self._configs = ConfigFeed(informers, sessions)
        self._sessions = sessions
        self._drain_notifier = drain_notifier
        self._rounds = rounds
        self._unsubscribe: list[Callable[[], None]] = []
        # The terminating pods seen before this master leads, by uid. It is None once the master leads.
        self._terminating_before_leading: dict[str, core.Pod] | None = {}

    def start(self) -> None:
        """Subscribes to the informers, which replay the existing objects as new."""
        self._unsubscribe = [
            *self.network.subscribe(),
            *self._volumes.subscribe(),
            self._services.subscribe(self._service_selectors.service_changed),
            self._services.subscribe(self._service_changed),
            self._slices.subscribe(self._slice_changed),
            *self._configs.subscribe(),
            self.pods.subscribe(self._pod_changed),
            *self.policies.subscribe(),
            *self._guard.subscribe(),
        ]
        # A reconnecting agent normally gets only the changes that it has missed. But the informers do not
        # report deletions from before the subscription. So `Rounds` records the current store revision: an
        # agent that was last updated at an earlier revision may need all objects again.
        self._rounds.record_subscription()

    def start_leading(self, recorder: Recorder) -> None:
        """Starts to drain the pods that were already terminating when this master became the leader."""
        self._guard.start_leading(recorder)
        # The previous leader may have had other verdicts on these slices.
        self._rounds.resend((ENDPOINT_SLICE.number, *key) for key in self._guard.derived)
        self._drain_notifier.start_leading()
        terminating = self._terminating_before_leading or {}
        self._terminating_before_leading = None
        for pod in terminating.values():
            self._pod_stopping(pod, was_terminating=True)

    def stop(self) -> None:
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
        # The policy feed processes the informers' changes in a background task.
        await self.policies.wait_until_applied()
        await self._guard.wait_until_checked()

    def snapshot(self, node: str, *, keeps_pods: bool = False) -> dict[Hashable, bytes]:
        """Returns the node-specific updates, such as the node's pods, for its newly connected agent.

        The keys identify the objects. With `keeps_pods`, the agent already has its pods, and needs only the
        objects that they refer to.
        """
        # These come before the pods, which could not start without them.
        snapshot = self.network.snapshot(node) | self._volumes.snapshot(node) | self._configs.snapshot(node)
        if keeps_pods:
            return snapshot
        pods = self.pods.by_index(BY_NODE, node)
        session = self._sessions.get(node)
        has_changes_for_next_round = self._rounds.table.unsealed_count > 0
        if session is not None and has_changes_for_next_round:
            # A pod gets environment variables for the Services of its namespace. So the outbox must send the
            # changed Services of these namespaces before the pods, without waiting for the next round.
            session.outbox.expect_pods(pod.metadata.namespace for pod in pods)
        for stored_pod in pods:
            # The policy feed may hold back a pod's latest state until its NetworkPolicies have been sent.
            # This is then the pod's previous state, or None for a new pod.
            released_pod = self.policies.visible_state(stored_pod)
            if released_pod is not None and not (
                session is not None and session.is_too_old_for(released_pod)
            ):
                pod = for_agent(released_pod)
                sent = session.clock.pod_for_node(pod) if session is not None else pod
                snapshot[object_key(pod)] = encode_update(sent)
        return snapshot

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        before = old.spec.nodeName if old is not None else ""
        after = new.spec.nodeName if new is not None else ""
        if not before and not after:
            return
        if self.project_pods is None and new is not None and PROJECT_LABEL in new.metadata.labels:
            self.project_pods = self.load_project_pods(self._rounds)
        if self.project_pods is not None:
            self.project_pods.pod_changed(old, new)
        # A held pod waits for its NetworkPolicies. The policy feed sends it later.
        is_held = self.policies.pod_changed(old, new)
        if old is not None and before and before != after:
            self._send_pod(before, old, removed=True)
        has_new_spec = before != after or old is None or new is None or old.spec != new.spec
        if has_new_spec:
            self._volumes.spec_changed(old, new)
            self._configs.spec_changed(old, new)
        may_send = not is_held and self._sessions.get(after) is not None
        if new is not None and may_send and (has_new_spec or old is None or _needs_resend(old, new)):
            self._send_pod(after, new)
        if new is None:
            assert old is not None
            self._pod_gone(old)
        elif new.metadata.HasField("deletionTimestamp") and after:
            self._pod_stopping(new, was_terminating=old is None)

    def _pod_stopping(self, pod: core.Pod, *, was_terminating: bool) -> None:
        """Starts the drain of a terminating pod, or defers that until this master leads.

        `was_terminating` means that the pod was already terminating when this leader first saw it.
        """
        if self._terminating_before_leading is not None:
            self._terminating_before_leading[pod.metadata.uid] = pod
            return
        session = self._sessions.get(pod.spec.nodeName)
        awaits_slice = self._needs_slice_update(pod)
        if session is not None:
            # If the agent has already reported this pod as stopped, the call deletes the Pod object from the
            # store.
            session.pod_reports.pod_stopping(pod)
        # Agents that have not connected to this leader yet may still route to a pod that was already
        # terminating, so its drain lasts until the deadline.
        self._drain_notifier.pod_stopping(pod, until_deadline=was_terminating, awaits_slice=awaits_slice)

    def _pod_gone(self, pod: core.Pod) -> None:
        if self._terminating_before_leading:
            self._terminating_before_leading.pop(pod.metadata.uid, None)
        self._drain_notifier.drains.pod_gone(pod.metadata.uid)
        session = self._sessions.get(pod.spec.nodeName)
        if session is not None:
            session.pod_reports.pod_gone(pod.metadata.uid)

    def _needs_slice_update(self, pod: core.Pod) -> bool:
        """Whether a pod's drain must wait until an EndpointSlice shows that the pod is terminating.

        The EndpointSlice controller may lag, and still add the pod as ready. That is possible if the pod is
        ready, a Service selects it, and no slice lists it yet as either ready or terminating.
        """
        uid = pod.metadata.uid
        if self._drain_notifier.drains.is_listed(uid) or not readiness.is_ready(pod) or not pod.status.podIP:
            return False
        if self._slices.by_index(_BY_TERMINATING_POD, uid):
            return False
        return bool(self._service_selectors.services_of(pod))

    def _send_pod(self, node: str, pod: core.Pod, *, removed: bool = False) -> None:
        session = self._sessions.get(node)
        if session is not None and (removed or not session.is_too_old_for(pod)):
            sent = pod if removed else session.clock.pod_for_node(for_agent(pod))
            # A new pod's ServiceAccount token is sent with it, so that the agent need not request one.
            token = b"" if removed else session.sign_pod_token(sent)
            session.outbox.push_pod(
                object_key(pod), encode_update(sent, removed=removed, token=token), pod.metadata.namespace
            )

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        # A pod gets environment variables for the Services of its namespace and for default/kubernetes, so a
        # changed Service must reach a node before these pods.
        service = latest(old, new)
        namespace = service.metadata.namespace
        name = service.metadata.name
        self._send_to_all(old, new, ALL_PODS if (namespace, name) == ("default", "kubernetes") else namespace)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        service = next(iter(service_of(latest(old, new))), "")
        stand_ins = set() if ready_uids(new) else self._stand_ins(service)
        # `drains` numbers the EndpointSlice changes, and agents report the number of the last one that they
        # have applied. So it must see this change before the change is sent.
        drained_pods = self._drain_notifier.drains.slice_changed(old, new, service, stand_ins)
        if new is None:
            self._guard.forget(latest(old, new))
            self._send_to_all(old, new)
        elif (allowed := self._guard.allowed_part(new)) is new:
            self._send_to_all(old, new)
        else:
            self._send_derived(allowed)
        if new is not None and WAKES in new.metadata.annotations:
            # The Service's workload can scale to zero, so clients may be waiting for this endpoint.
            self._rounds.expedite()
        self._drain_notifier.notify(drained_pods)

    def _stand_ins(self, service: str) -> set[str]:
        """Returns the uids of the terminating pods that must serve a Service until they are replaced.

        There are none if the Service has a ready endpoint, or can scale to zero. `service` is namespace/name.
        """
        slices = self._slices.by_index(BY_SERVICE, service)
        has_ready_endpoint = any(is_ready(endpoint) for each in slices for endpoint in each.endpoints)
        can_scale_to_zero = service_may_sleep(slices)
        if has_ready_endpoint or can_scale_to_zero:
            return set()
        # These endpoints are terminating but still serving.
        targets = (
            endpoint.targetRef for each in slices for endpoint in each.endpoints if is_last_resort(endpoint)
        )
        pods = (self.pods.get(target.namespace, target.name) for target in targets)
        return {pod.metadata.uid for pod in pods if pod is not None and self._is_replaced_at_once(pod)}

    def _is_replaced_at_once(self, pod: core.Pod) -> bool:
        """Whether a controller replaces a deleted pod without waiting for the pod to stop."""
        replica_set = _owner(pod, self._replica_sets)
        if replica_set is None:
            return False
        deployment = _owner(replica_set, self._deployments)
        if deployment is None or deployment.spec.strategy.type == "Recreate":
            return bool(replica_set.spec.replicas)
        # In a rolling update, the replacement belongs to another ReplicaSet.
        return bool(deployment.spec.replicas)

    def _send_derived(self, endpoint_slice: discovery.EndpointSlice) -> None:
        """Queues a slice whose content depends on other objects, and so is newer than its own revision."""
        key = ENDPOINT_SLICE.number, endpoint_slice.metadata.namespace, endpoint_slice.metadata.name
        self._rounds.put(key, encode_update(endpoint_slice, deterministic=True), self._rounds.next_revision)

    def _send_to_all(self, old: ApiObject | None, new: ApiObject | None, precedes: str | None = None) -> None:
        """Queues a change for every agent.

        `precedes` is the namespace whose pods must not reach their nodes before this change, or ALL_PODS.
        """
        obj = latest(old, new)
        # Agents identify these objects by name, not by uid.
        key = kind_of(obj).number, obj.metadata.namespace, obj.metadata.name
        if new is None:
            self._rounds.remove(key, encode_update(obj, removed=True), precedes)
        else:
            # With `deterministic`, every master encodes an object to the same bytes.
            self._rounds.put(
                key, encode_update(obj, deterministic=True), int(obj.metadata.resourceVersion), precedes
            )


def _needs_resend(old: core.Pod, new: core.Pod) -> bool:
    """Whether a pod with an unchanged spec must be sent again, because the agent must act on its change.

    The agent need not get back a status that it has reported itself. But if the master has lost contact with
    the node and marks the pod as not ready, the pod is sent, so that the agent reports its status again.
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
