"""Sends each agent the NetworkPolicies that its pods need, and holds a pod back until they have been sent.

Informers of different kinds are not ordered, so a pod may be seen before a policy that was stored earlier.
The pod then waits until the cache of policies has reached its revision. Without policies, a pod costs only
the question whether that is so.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import Unavailable
from orchestra.base.log import get_logger
from orchestra.control.agents.sessions import Sessions
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.objects.kinds import ENDPOINTS, NAMESPACE, NETWORK_POLICY, NODE, POD
from orchestra.objects.network.cluster_ips import API_SERVICE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, networking
from orchestra.store.informer import BY_NODE, Informers, latest

if TYPE_CHECKING:
    from orchestra.objects.traffic.groups import Order
    from orchestra.objects.traffic.node_needs import Needs
    from orchestra.objects.traffic.peers import End

log = get_logger("agents")

# A node keeps a policy for one or two of these intervals after its last selected pod has gone.
SWEEP_SECONDS: Final = 15.0
# A larger policy is compiled in a thread.
_SMALL_BYTES: Final = 8192


class PolicyFeed:
    """Collects the informers' changes, and applies them in rounds, in a task that exists only meanwhile.

    `release` sends a pod that was held back.
    """

    def __init__(self, informers: Informers, sessions: Sessions, release: Callable[[core.Pod], None]) -> None:
        self._policies = informers.of(NETWORK_POLICY)
        self._pods = informers.of(POD)
        self._namespaces = informers.of(NAMESPACE)
        self._nodes = informers.of(NODE)
        self._endpoints = informers.of(ENDPOINTS)
        self._sessions = sessions
        self._release = release
        self.informers = (self._policies, self._namespaces, self._endpoints)
        # It exists while the cluster has policies.
        self._needs: Needs | None = None
        # What the next round has to look at.
        self._changed_pods: dict[Key, core.Pod | None] = {}
        self._changed_policies: dict[Key, None] = {}
        self._changed_namespaces: dict[str, None] = {}
        self._changed_nodes: dict[str, None] = {}
        self._waiting: list[asyncio.Event] = []
        # Whether the model has yet to get all pods.
        self._lacks_pods = False
        self._is_sweep_due = False
        # By uid: the state in which a held pod's node has it, which is None for a new pod.
        self._held: dict[str, core.Pod | None] = {}
        self._task: asyncio.Task[None] | None = None
        self._sweep: asyncio.TimerHandle | None = None

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that end the work."""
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

    async def settled(self) -> None:
        """Returns once all changes so far have been applied."""
        if self._task is not None and not self._task.cancelling():
            self._waiting.append(done := asyncio.Event())
            await done.wait()

    def send_all(self, node: str) -> None:
        """Queues all that a newly connected agent needs."""
        for order in self._needs.orders_of(node) if self._needs is not None else ():
            self._send([node], order)

    def end_at(self, address: str) -> "End | None":
        """Returns the pod, proxy or DNS server that has an address, if the cluster has policies."""
        return self._needs.end_at(address) if self._needs is not None else None

    def released(self, pod: core.Pod) -> core.Pod | None:
        """Returns the newest state of a pod that its node may see, or None if the node may not see it yet."""
        return self._held.get(pod.metadata.uid, pod)

    def holds_pod_of(self, node: str) -> bool:
        """Returns whether a pod of a node is held back."""
        pods = self._pods.by_index(BY_NODE, node) if self._held else ()
        return any(pod.metadata.uid in self._held for pod in pods)

    def pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> bool:
        """Takes note of a pod's change. Returns whether the pod is held back, to be released later."""
        pod = new or old
        if pod is None or not pod.spec.nodeName:
            return False
        if new is None or new.metadata.HasField("deletionTimestamp"):
            # It starts nowhere, and its end must not wait.
            self._held.pop(pod.metadata.uid, None)
        elif self._has_to_wait(old, new):
            self._held.setdefault(pod.metadata.uid, old if old is not None and old.spec.nodeName else None)
        is_held = bool(self._held) and pod.metadata.uid in self._held
        if is_held or self._needs is not None:
            self._changed_pods[key_of(pod)] = new
            self._wake()
        return is_held

    def _has_to_wait(self, old: core.Pod | None, new: core.Pod) -> bool:
        if self._needs is None and self._policies.has_seen(int(new.metadata.resourceVersion)):
            return False
        if new.spec.hostNetwork or self._sessions.get(new.spec.nodeName) is None:
            return False
        return old is None or not old.spec.nodeName or old.metadata.labels != new.metadata.labels

    def _policy_changed(
        self, old: networking.NetworkPolicy | None, new: networking.NetworkPolicy | None
    ) -> None:
        if self._needs is None:
            self._begin()
        self._changed_policies[key_of(latest(old, new))] = None
        self._wake()

    def _namespace_changed(self, old: core.Namespace | None, new: core.Namespace | None) -> None:
        if self._needs is not None and (found := new or old) is not None:
            self._changed_namespaces[found.metadata.name] = None
            self._wake()

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if self._needs is None or (node := new or old) is None:
            return
        if old is None or new is None or old.spec.podCIDRs != new.spec.podCIDRs:
            self._changed_nodes[node.metadata.name] = None
            self._wake()

    def _endpoints_changed(self, old: core.Endpoints | None, new: core.Endpoints | None) -> None:
        """Compiles the egress policies again when a master comes or goes. `traffic.api_access` says why."""
        if self._needs is not None and key_of(latest(old, new)) == API_SERVICE:
            with_egress = (each for each in self._policies.list() if each.spec.egress)
            self._changed_policies.update(dict.fromkeys(map(key_of, with_egress)))
            self._wake()

    def _begin(self) -> None:
        """Starts with an empty model, to which the next round adds all objects."""
        from orchestra.objects.traffic.node_needs import Needs

        self._needs = Needs(self._send)
        self._lacks_pods = True
        self._changed_policies = dict.fromkeys(map(key_of, self._policies.list()))
        self._changed_namespaces = dict.fromkeys(each.metadata.name for each in self._namespaces.list())
        self._changed_nodes = dict.fromkeys(each.metadata.name for each in self._nodes.list())

    def _sweep_now(self) -> None:
        self._sweep = None
        self._is_sweep_due = True
        self._wake()

    def _wake(self) -> None:
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._work())

    async def _work(self) -> None:
        while self._has_changes() or self._waiting or self._is_sweep_due:
            waiting = len(self._waiting)
            pods = self._changed_pods
            try:
                await self._round()
            except Exception as error:  # noqa: BLE001 - held pods must not wait on a task that has died
                log.error("cannot work out the nodes' policies, starting over", error)
                await asyncio.sleep(1)
                self._changed_pods = pods | self._changed_pods
                self._begin()
                for session in self._sessions:
                    session.outbox.close(Unavailable("the master has lost track of policies: dial again"))
                continue
            for done in self._waiting[:waiting]:
                done.set()
            del self._waiting[:waiting]
            if self._needs is not None and self._needs.has_unused and self._sweep is None:
                self._sweep = asyncio.get_running_loop().call_later(SWEEP_SECONDS, self._sweep_now)
        self._task = None
        if not self._policies:
            self._needs = None

    def _has_changes(self) -> bool:
        return self._lacks_pods or any(
            (self._changed_pods, self._changed_policies, self._changed_namespaces, self._changed_nodes)
        )

    async def _round(self) -> None:
        pods, self._changed_pods = self._changed_pods, {}
        if self._held:
            for informer in (self._policies, self._namespaces):
                await informer.catch_up(self._pods.revision)
        is_sweep_due, self._is_sweep_due = self._is_sweep_due, False
        if (needs := self._needs) is not None:
            await self._apply(needs, pods)
            await self._do(needs.sweep() if is_sweep_due else ())
        for key, pod in pods.items() if self._held else ():
            if pod is not None and pod.metadata.uid in self._held:
                self._let_go(pod, self._changed_pods.get(key) or pod)
                await self._do()

    def _let_go(self, pod: core.Pod, newest: core.Pod) -> None:
        """Releases a pod whose policies have been sent. Newer labels wait for the next round."""
        if newest.metadata.labels == pod.metadata.labels:
            del self._held[pod.metadata.uid]
            self._release(newest)
        elif self._held[pod.metadata.uid] is None:
            self._held[pod.metadata.uid] = pod
            self._release(pod)

    async def _apply(self, needs: "Needs", pods: dict[Key, core.Pod | None]) -> None:
        from orchestra.objects.traffic.api_access import api_servers, with_api_rules
        from orchestra.objects.traffic.compiling import Compiled, compile_policy

        masters = api_servers(self._endpoints.get(*API_SERVICE))

        def compile_one(policy: networking.NetworkPolicy) -> Compiled:
            return compile_policy(with_api_rules(policy, masters))

        policies, self._changed_policies = self._changed_policies, {}
        namespaces, self._changed_namespaces = self._changed_namespaces, {}
        nodes, self._changed_nodes = self._changed_nodes, {}
        for name in namespaces:
            found = self._namespaces.get("", name)
            await self._do(needs.set_namespace(name, None if found is None else dict(found.metadata.labels)))
        for name in nodes:
            await self._do(needs.set_node(name, self._nodes.get("", name)))
        for key, pod in pods.items():
            await self._do(needs.set_pod(key, pod))
        if self._lacks_pods:
            self._lacks_pods = False
            async for each in self._pods.iterate():
                await self._do(needs.set_pod(key_of(each), each))
        # Removals come last, so that a pod is not left without the policy that replaces another.
        for key in sorted(policies, key=lambda key: self._policies.get(*key) is None):
            compiled = None
            if (policy := self._policies.get(*key)) is not None:
                is_large = policy.spec.ByteSize() > _SMALL_BYTES
                compiled = await compute_in_thread_if(
                    is_large, partial(compile_one, policy), "network-policies"
                )
            await self._do(needs.set_policy(key, compiled))

    async def _do(self, steps: Iterable[None] = ()) -> None:
        """Takes steps, and lets other tasks run whenever a slice of time is used up."""
        for _ in chain(steps, [None]):
            await yield_if_due()

    def _send(self, nodes: Collection[str], order: "Order") -> None:
        if sessions := [session for node in nodes if (session := self._sessions.get(node)) is not None]:
            sent = agent.Order(object=agent.OrderedObject(policy=order.piece), removed=order.removed)
            entry = agent.Orders(orders=[sent]).SerializeToString()
            for session in sessions:
                session.outbox.push_ahead(order.key, entry)
