"""Sends each node agent the NetworkPolicies that its pods need, before it sends the pods themselves.

The *model* (`NodePolicyTracker`) works out which compiled policies and groups of IP addresses each node
needs. The model exists only while the cluster has policies. Changes of objects are collected, and applied to
the model in *passes*. Each of the model's updates adds or removes one policy, group or member of a group.

A pod that is new on its node, or has new labels, is *held* until a pass has queued the policies for it.
Informers of different kinds are not synchronized, so a pod may be seen before a policy that was stored
earlier. The pass therefore first waits until the informer of policies has reached the pod's revision. In a
cluster without policies, a pod is held only if that informer has not reached its revision yet.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from functools import partial
from ipaddress import IPv4Network
from itertools import chain
from typing import TYPE_CHECKING, Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import spawn
from orchestra.base.errors import Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.informers import BY_NODE, Informers, latest
from orchestra.objects.kinds import ENDPOINTS, NAMESPACE, NETWORK_POLICY, NODE, POD
from orchestra.objects.network.cluster_ips import KUBERNETES_SERVICE_KEY
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, networking

if TYPE_CHECKING:
    from orchestra.objects.traffic.groups import PolicyUpdate
    from orchestra.objects.traffic.node_needs import NodePolicyTracker
    from orchestra.objects.traffic.peers import TrafficEndpoint

log = get_logger("agents")

# The interval between *sweeps*. A sweep removes from each node the policies that have selected no pod there
# since the previous sweep. They are not removed at once because a force-deleted pod may still be running.
SWEEP_SECONDS: Final = 15.0
# A policy whose serialized spec is larger than this is compiled in a thread.
_INLINE_COMPILE_BYTES_MAX: Final = 8192


class PolicyFeed:
    """Collects the informers' changes, and applies them in a task that runs only while there is work.

    The callback `release` sends a held pod to its node once the pod's policies have been queued.
    """

    def __init__(
        self,
        informers: Informers,
        sessions: SessionTable,
        release: Callable[[core.Pod], None],
        on_failure: Callable[[], None],
    ) -> None:
        self._on_failure = on_failure
        self._policies = informers.of(NETWORK_POLICY)
        self._pods = informers.of(POD)
        self._namespaces = informers.of(NAMESPACE)
        self._nodes = informers.of(NODE)
        self._endpoints = informers.of(ENDPOINTS)
        self._sessions = sessions
        self._release = release
        self.informers = (self._policies, self._namespaces, self._endpoints)
        # None while the cluster has no policies.
        self._model: NodePolicyTracker | None = None
        # The changes for the next pass. A deleted pod has the value None; the other three are ordered sets.
        self._changed_pods: dict[Key, core.Pod | None] = {}
        self._changed_policies: dict[Key, None] = {}
        self._changed_namespaces: dict[str, None] = {}
        self._changed_nodes: dict[str, None] = {}
        # One event for each call of wait_until_applied() that is waiting.
        self._waiting: list[asyncio.Event] = []
        # Whether the model is new, so that the next pass has to add all existing pods.
        self._must_add_all_pods = False
        # Whether the next pass has to remove the policies that nodes no longer need.
        self._is_sweep_due = False
        # The held pods, by uid. The value is what the node is shown meanwhile: the pod as it was before its
        # labels changed, or None if the pod is new there.
        self._held: dict[str, core.Pod | None] = {}
        # The VPN's gateway and the clients' range, or None while there are no clients.
        self._vpn: tuple[str, IPv4Network] | None = None
        # What `with_vpn_rules` has last got: the clients' source ranges, and the labels of kube-system.
        self._vpn_inputs: tuple[list[str], dict[str, str]] = ([], {})
        self._task: asyncio.Task[None] | None = None
        self._sweep: asyncio.TimerHandle | None = None

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe and stop the task."""
        return [
            self._namespaces.subscribe(self._namespace_changed),
            self._nodes.subscribe(self._node_changed),
            self._policies.subscribe(self._policy_changed),
            self._endpoints.subscribe(self._endpoints_changed),
            self._cancel,
        ]

    def _cancel(self) -> None:
        for pending in (self._task, self._sweep):
            if pending is not None:
                pending.cancel()
        for waiting in self._waiting:
            waiting.set()

    async def wait_until_applied(self) -> None:
        """Returns once all changes so far have been applied."""
        if self._task is not None and not self._task.cancelling():
            done = asyncio.Event()
            self._waiting.append(done)
            await done.wait()

    def send_all(self, node: str) -> None:
        """Queues all policy updates that a newly connected agent needs."""
        if self._model is not None:
            for update in self._model.updates_for(node):
                self._send([node], update)

    def owner_of_address(self, address: str) -> "TrafficEndpoint | None":
        """Returns the owner of an IP address: a pod, or the ingress proxy or DNS server that a node runs.

        Returns None if the address is unknown, or if the cluster has no policies.
        """
        return self._model.endpoint_at(address) if self._model is not None else None

    def nodes_granting_more(self, old: core.Pod, new: core.Pod, addresses: Iterable[str]) -> set[str]:
        """Returns the nodes whose policies allow more to `old` than to `new` at these addresses."""
        return self._model.nodes_granting_more(old, new, addresses) if self._model is not None else set()

    def set_vpn(self, vpn: tuple[str, IPv4Network] | None) -> None:
        """Sets the VPN's gateway node and the clients' range. None means that there is no client."""
        if vpn != self._vpn:
            self._vpn = vpn
            self._follow_vpn()

    def _follow_vpn(self) -> None:
        """Recompiles the policies that select the VPN's clients, if their inputs have changed."""
        inputs: tuple[list[str], dict[str, str]] = ([], {})
        if self._vpn is not None:
            from orchestra.objects.network.vpn import source_cidrs

            name, cidr = self._vpn
            node = self._nodes.get("", name) or core.Node()
            system = self._namespaces.get("", "kube-system") or core.Namespace()
            inputs = source_cidrs(cidr, node.spec.podCIDRs), dict(system.metadata.labels)
        if inputs == self._vpn_inputs:
            return
        self._vpn_inputs = inputs
        if self._model is not None:
            from orchestra.objects.traffic.vpn_access import mentions_vpn

            affected = filter(mentions_vpn, self._policies.list())
            self._changed_policies.update(dict.fromkeys(map(key_of, affected)))
            self._wake()

    def visible_state(self, pod: core.Pod) -> core.Pod | None:
        """Returns the newest state of a pod that its node may see, or None if the node may not see it yet."""
        return self._held.get(pod.metadata.uid, pod)

    def holds_pod_of(self, node: str) -> bool:
        """Returns whether a pod of a node is held back."""
        pods = self._pods.by_index(BY_NODE, node) if self._held else ()
        return any(pod.metadata.uid in self._held for pod in pods)

    def pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> bool:
        """Records a pod's change. Returns whether the pod is held back, to be released later."""
        pod = new or old
        if pod is None or not pod.spec.nodeName:
            return False
        if new is None or new.metadata.HasField("deletionTimestamp"):
            # A terminating pod starts no containers, and its termination must not be delayed.
            self._held.pop(pod.metadata.uid, None)
        elif self._has_to_wait(old, new):
            self._held.setdefault(pod.metadata.uid, old if old is not None and old.spec.nodeName else None)
        is_held = bool(self._held) and pod.metadata.uid in self._held
        if is_held or self._model is not None:
            self._changed_pods[key_of(pod)] = new
            self._wake()
        return is_held

    def _has_to_wait(self, old: core.Pod | None, new: core.Pod) -> bool:
        """Whether a pod must be held: it is new on its node or has new labels, and policies may select it."""
        if self._model is None and self._policies.has_seen(int(new.metadata.resourceVersion)):
            return False
        if new.spec.hostNetwork or self._sessions.get(new.spec.nodeName) is None:
            return False
        return old is None or not old.spec.nodeName or old.metadata.labels != new.metadata.labels

    def _policy_changed(
        self, old: networking.NetworkPolicy | None, new: networking.NetworkPolicy | None
    ) -> None:
        if self._model is None:
            self._reset_model()
        self._changed_policies[key_of(latest(old, new))] = None
        self._wake()

    def _namespace_changed(self, old: core.Namespace | None, new: core.Namespace | None) -> None:
        if self._model is not None:
            self._changed_namespaces[latest(old, new).metadata.name] = None
            self._wake()

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if self._model is None:
            return
        if old is None or new is None or old.spec.podCIDRs != new.spec.podCIDRs:
            self._changed_nodes[latest(old, new).metadata.name] = None
            self._wake()

    def _endpoints_changed(self, old: core.Endpoints | None, new: core.Endpoints | None) -> None:
        """Recompiles the egress policies when the endpoints of the Service default/kubernetes change.

        Policies usually allow the API by its ports in Kubernetes, 443 and 6443, but our API servers may use
        another. For such a policy, `with_api_rules` adds a rule with the real port from these endpoints.
        """
        if self._model is not None and key_of(latest(old, new)) == KUBERNETES_SERVICE_KEY:
            with_egress = (each for each in self._policies.list() if each.spec.egress)
            self._changed_policies.update(dict.fromkeys(map(key_of, with_egress)))
            self._wake()

    def _reset_model(self) -> None:
        """Starts with an empty model, to which the next pass adds all objects."""
        from orchestra.objects.traffic.node_needs import NodePolicyTracker

        self._model = NodePolicyTracker(self._send)
        self._must_add_all_pods = True
        self._changed_policies = dict.fromkeys(map(key_of, self._policies.list()))
        self._changed_namespaces = dict.fromkeys(each.metadata.name for each in self._namespaces.list())
        self._changed_nodes = dict.fromkeys(each.metadata.name for each in self._nodes.list())

    def _sweep_now(self) -> None:
        self._sweep = None
        self._is_sweep_due = True
        self._wake()

    def _wake(self) -> None:
        if self._task is None:
            self._task = spawn(self._work(), "policies", on_failure=self._on_failure)

    async def _work(self) -> None:
        while self._has_changes() or self._waiting or self._is_sweep_due:
            # This pass serves only the calls of `wait_until_applied` that are waiting already.
            waiter_count = len(self._waiting)
            pods = self._changed_pods
            try:
                await self._run_pass()
            except Exception as error:  # noqa: BLE001 - held pods must not wait on a task that has died
                log.error("cannot work out the nodes' policies, starting over", error)
                await asyncio.sleep(1)
                self._changed_pods = pods | self._changed_pods
                self._reset_model()
                # Closing its outbox ends a session. The agent then reconnects, and gets its policies again.
                for session in self._sessions:
                    session.outbox.close(Unavailable("the master has lost track of policies: dial again"))
                continue
            for done in self._waiting[:waiter_count]:
                done.set()
            del self._waiting[:waiter_count]
            if self._model is not None and self._model.has_unused and self._sweep is None:
                self._sweep = asyncio.get_running_loop().call_later(SWEEP_SECONDS, self._sweep_now)
        self._task = None
        if not self._policies:
            self._model = None

    def _has_changes(self) -> bool:
        return self._must_add_all_pods or any(
            (self._changed_pods, self._changed_policies, self._changed_namespaces, self._changed_nodes)
        )

    async def _run_pass(self) -> None:
        """Runs one pass: applies the collected changes to the model, and then releases the held pods."""
        pods, self._changed_pods = self._changed_pods, {}
        if self._held:
            for informer in (self._policies, self._namespaces):
                await informer.catch_up(self._pods.revision)
        is_sweep_due, self._is_sweep_due = self._is_sweep_due, False
        if (model := self._model) is not None:
            await self._apply(model, pods)
            await self._run_steps(model.sweep() if is_sweep_due else ())
        if not self._held:
            return
        for key, pod in pods.items():
            if pod is not None and pod.metadata.uid in self._held:
                self._release_held(pod, self._changed_pods.get(key) or pod)
                await yield_if_due()

    def _release_held(self, pod: core.Pod, newest: core.Pod) -> None:
        """Releases a pod whose policies have been queued.

        `pod` is the state for which they were computed. If `newest` has other labels, it may need other
        policies, so it stays held until the next pass. A node that has not seen the pod yet then gets `pod`.
        """
        if newest.metadata.labels == pod.metadata.labels:
            del self._held[pod.metadata.uid]
            self._release(newest)
        elif self._held[pod.metadata.uid] is None:
            self._held[pod.metadata.uid] = pod
            self._release(pod)

    async def _apply(self, model: "NodePolicyTracker", pods: dict[Key, core.Pod | None]) -> None:
        from orchestra.objects.traffic.api_access import api_servers, with_api_rules
        from orchestra.objects.traffic.compiling import CompiledPolicy, compile_policy
        from orchestra.objects.traffic.vpn_access import with_vpn_rules

        self._follow_vpn()
        vpn_inputs = self._vpn_inputs
        masters = api_servers(self._endpoints.get(*KUBERNETES_SERVICE_KEY))

        def compile_one(policy: networking.NetworkPolicy) -> CompiledPolicy:
            return compile_policy(with_vpn_rules(with_api_rules(policy, masters), *vpn_inputs))

        policies, self._changed_policies = self._changed_policies, {}
        namespaces, self._changed_namespaces = self._changed_namespaces, {}
        nodes, self._changed_nodes = self._changed_nodes, {}
        for name in namespaces:
            found = self._namespaces.get("", name)
            await self._run_steps(
                model.set_namespace(name, None if found is None else dict(found.metadata.labels))
            )
        for name in nodes:
            await self._run_steps(model.set_node(name, self._nodes.get("", name)))
        for key, pod in pods.items():
            await self._run_steps(model.set_pod(key, pod))
        if self._must_add_all_pods:
            self._must_add_all_pods = False
            async for each in self._pods.iterate():
                await self._run_steps(model.set_pod(key_of(each), each))
        # Removals come last, so that a pod is not left without the policy that replaces another.
        for key in sorted(policies, key=lambda key: self._policies.get(*key) is None):
            compiled = None
            if (policy := self._policies.get(*key)) is not None:
                is_large = policy.spec.ByteSize() > _INLINE_COMPILE_BYTES_MAX
                compiled = await compute_in_thread_if(
                    is_large, partial(compile_one, policy), queue_name="network-policies"
                )
            await self._run_steps(model.set_policy(key, compiled))

    async def _run_steps(self, steps: Iterable[None]) -> None:
        """Runs a change of the model, which is a generator. Other tasks may run between its steps."""
        for _ in chain(steps, [None]):
            await yield_if_due()

    def _send(self, nodes: Collection[str], update: "PolicyUpdate") -> None:
        """Queues an update at the front of the nodes' outboxes, so that it arrives before any queued pod."""
        if sessions := [session for node in nodes if (session := self._sessions.get(node)) is not None]:
            sent = agent.Order(
                object=agent.OrderedObject(policy=update.encoded_entry), removed=update.removed
            )
            entry = agent.Orders(orders=[sent]).SerializeToString()
            for session in sessions:
                # This replaces any update for the same policy, group or member that is still in the outbox.
                session.outbox.push_ahead(update.key, entry)
