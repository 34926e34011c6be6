"""Stands for the enforcement of NetworkPolicies, whose code is loaded only on a node that gets a policy."""

import asyncio
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.addressing.ipam import pod_number_of
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.policies.enforcer import Enforcer


class PolicyGate:
    """Knows the node's pods, and passes them and the masters' orders on to an Enforcer once there is one."""

    def __init__(self) -> None:
        # See Enforcer for these three.
        self.save: Callable[[Callable[[], bytes]], None] = lambda _: None
        self.record: Callable[[core.Pod, RecordEvent], None] = lambda _pod, _event: None
        self.changed: Callable[[], None] = lambda: None
        # Each pod with its primary address, which is "" in the node's network, and None until it is known.
        self._pods: dict[str, tuple[core.Pod, str | None]] = {}
        self._layout: NetworkLayout | None = None
        self._enforcer: Enforcer | None = None
        self._is_loaded = asyncio.Event()
        # The orders of an initial list that is not complete yet.
        self._listed: list[wire.Order] | None = None
        self._is_synced = self._is_lost = False

    @property
    def error(self) -> str:
        """Why the kernel's rules do not follow the policies, or ""."""
        return self._enforcer.error if self._enforcer is not None else ""

    async def open(self, stored: bytes | None, inherited: Collection[str]) -> None:
        """Takes the policies that the previous agent has saved, or None if they are lost, and its tables."""
        self._is_lost = stored is None
        if stored or inherited:
            (await self._load(inherited)).restore(stored or b"")

    async def run(self) -> None:
        """Runs the Enforcer, until it is cancelled."""
        await self._is_loaded.wait()
        if self._enforcer is not None:
            await self._enforcer.run()

    async def use(self, layout: NetworkLayout | None) -> None:
        """Sets the node's layout."""
        before, self._layout = self._layout, layout
        if self._enforcer is not None and layout != before:
            self._set_all()
            await self._enforcer.use(layout)

    def start_list(self) -> None:
        """Expects the initial list of a new session."""
        self._listed = []

    async def handle(self, orders: wire.Orders) -> None:
        """Carries out the orders about policies, and takes pods' new labels in the same step."""
        kinds = ("policy", "pod", "keeps_pods")
        found = [each for each in orders.orders if each.object.WhichOneof("object") in kinds]
        is_whole = self._listed is not None
        if self._listed is not None:
            self._listed += found
            if not orders.synced:
                return
            found, self._listed = self._listed, None
        pieces = [each for each in found if each.object.HasField("policy")]
        enforcer = self._enforcer or (await self._load(()) if pieces else None)
        pods = {each.object.pod.metadata.uid: each for each in found if each.object.HasField("pod")}
        if enforcer is not None:
            unknown = {uid for uid, order in pods.items() if order.removed and uid in self._pods}
            if is_whole and not any(each.object.keeps_pods for each in found):
                unknown |= self._pods.keys() - pods.keys()
            enforcer.roster.pin(uid for uid in unknown if not is_static(self._pods[uid][0]))
            if pieces or is_whole:
                enforcer.apply(pieces, is_whole=is_whole)
        for uid, order in pods.items():
            known = self._pods.get(uid)
            if known is not None and not order.removed:
                self._set(order.object.pod, known[1])
        self._is_synced |= is_whole

    def add_pod(self, pod: core.Pod) -> None:
        """Takes note of a pod that has not ended."""
        if not pod.spec.hostNetwork:
            self._set(pod, None)

    def place(self, uid: str, address: str) -> None:
        """Takes a pod's primary address, or "" for the node's, and begins to put its policies in force."""
        if uid in self._pods:
            self._set(self._pods[uid][0], address)

    def remove_pod(self, uid: str) -> None:
        """Forgets a pod whose processes have ended."""
        self._pods.pop(uid, None)
        if self._enforcer is not None:
            self._enforcer.remove_pod(uid)

    def selects(self, uid: str) -> bool:
        """Whether a policy selects a pod."""
        return self._enforcer is not None and self._enforcer.roster.selected(uid) is not None

    async def enforce(self, uid: str, *, was_selected: bool) -> None:
        """Returns once a pod's policies are in force. Raises: OSError, with the reason.

        `was_selected` says that the previous agent has known policies for it, which it may not have saved.
        """
        if not self._is_synced and (self._is_lost or (was_selected and not self.selects(uid))):
            raise OSError("the pod waits for a master, because the node has lost its network policies")
        if self._enforcer is not None:
            await self._enforcer.enforce(uid)

    async def _load(self, inherited: Collection[str]) -> "Enforcer":
        from orchestra_agent.network.policies.enforcer import Enforcer

        enforcer = self._enforcer = Enforcer(inherited, self.save, self.record, self.changed)
        self._set_all()
        await enforcer.use(self._layout)
        self._is_loaded.set()
        return enforcer

    def _set_all(self) -> None:
        for pod, address in self._pods.values():
            self._set(pod, address)

    def _set(self, pod: core.Pod, address: str | None) -> None:
        self._pods[pod.metadata.uid] = pod, address
        if self._enforcer is not None:
            number = None if address is None else 0
            if address:
                # A pod whose address is in none of the node's ranges is about to fail.
                number = (pod_number_of(self._layout, address) if self._layout else 0) or None
            self._enforcer.set_pod(pod, number)
