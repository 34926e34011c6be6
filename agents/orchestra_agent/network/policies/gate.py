"""Tracks the node's pods for the `Enforcer`, and holds a pod back until its NetworkPolicies are in force.

The enforcer starts with the node's first policy.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING

from orchestra.aio.actor import Factory, OnDemand
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.addressing.ipam import pod_number_of
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

if TYPE_CHECKING:
    from orchestra_agent.network.policies.enforcer import Enforcer
    from orchestra_agent.network.policies.screen import PolicyScreen


class PolicyGate:
    """Tracks the node's pods, and passes them and the master's updates to the Enforcer once there is one."""

    def __init__(self) -> None:
        # The creator of this object sets these callbacks before `open`. `save` schedules a write of the
        # policies to disk; its argument is a function that returns the bytes to write. `changed` is called
        # when `error` has changed.
        self.save: Callable[[Callable[[], bytes]], None] = lambda _: None
        self.record: Callable[[core.Pod, RecordEvent], None] = lambda _pod, _event: None
        self.changed: Callable[[], None] = lambda: None
        # Called when the result of `screen` may have changed.
        self.screen_changed: Callable[[], None] = lambda: None
        # Called with the uid of a pod that `is_unprotected`.
        self.unprotected: Callable[[str], Awaitable[None]] = lambda _: asyncio.sleep(0)
        # Each pod by uid, with its primary IP address, which is None until it is known. Pods that ask for
        # `hostNetwork` are not tracked. The address is "" for any other pod that gets no network namespace of
        # its own, for example on a node without a pod network.
        self._pods: dict[str, tuple[core.Pod, str | None]] = {}
        self._layout: NetworkLayout | None = None
        self.enforcer = OnDemand(self._load)
        self._inherited: Collection[str] = ()
        # Collects the updates of a session's snapshot until it is complete, and is None otherwise.
        self._snapshot: list[wire.Order] | None = None
        # Whether a complete snapshot has been applied since the agent started.
        self._is_synced = False
        # Whether the policies that were saved on disk could not be read. See `enforce` for the consequence.
        self._was_disk_copy_unreadable = False

    @property
    def error(self) -> str:
        """Why the kernel's rules do not follow the policies, or ""."""
        return self.enforcer.actor.error if self.enforcer.actor is not None else ""

    async def open(self, stored: bytes | None, inherited: Collection[str]) -> None:
        """Restores the state from before the agent's restart.

        `stored` is the saved policies, or None if they could not be read. `inherited` names the nftables
        tables that are still in the kernel.
        """
        self._was_disk_copy_unreadable = stored is None
        self._inherited = inherited
        if stored or inherited:
            (await self.enforcer.get()).restore(stored or b"")

    async def use(self, layout: NetworkLayout | None) -> None:
        before, self._layout = self._layout, layout
        if self.enforcer.actor is not None and layout != before:
            self._set_all(self.enforcer.actor)
            await self.enforcer.actor.use(layout)
        if layout != before:
            self.screen_changed()

    def start_list(self) -> None:
        """Prepares for the snapshot with which a new session begins."""
        self._snapshot = []

    async def handle(self, orders: wire.Orders) -> None:
        """Applies the master's updates of policies, and of pods' labels, in one step."""
        kinds = ("policy", "pod", "keeps_pods")
        updates = [each for each in orders.orders if each.object.WhichOneof("object") in kinds]
        is_snapshot = self._snapshot is not None
        if self._snapshot is not None:
            self._snapshot += updates
            if not orders.synced:
                return
            updates = self._snapshot
            self._snapshot = None
        policy_updates = [each for each in updates if each.object.HasField("policy")]
        enforcer = self.enforcer.actor
        if enforcer is None and policy_updates:
            enforcer = await self.enforcer.get()
        pods = {each.object.pod.metadata.uid: each for each in updates if each.object.HasField("pod")}
        if enforcer is not None:
            # When a pod is deleted, the master withdraws its policies, although its processes may still run.
            # `pin`, below, makes the enforcer keep applying the pod's current policies regardless.
            deleted = {uid for uid, order in pods.items() if order.removed and uid in self._pods}
            # A snapshot can contain a `keeps_pods` object in place of the pods, meaning "keep the pods that
            # you have". Otherwise it lists all pods, and any that it omits have been deleted.
            if is_snapshot and not any(each.object.keeps_pods for each in updates):
                deleted |= self._pods.keys() - pods.keys()
            # Static pods come from files on the node, so the master cannot have deleted them.
            enforcer.pods.pin(uid for uid in deleted if not is_static(self._pods[uid][0]))
            if policy_updates or is_snapshot:
                enforcer.apply(policy_updates, is_snapshot=is_snapshot)
        for uid, order in pods.items():
            if uid in self._pods and not order.removed:
                _, address = self._pods[uid]
                self._set(order.object.pod, address)
        self._is_synced |= is_snapshot

    def add_pod(self, pod: core.Pod) -> None:
        """Starts tracking a pod that has not ended."""
        if not pod.spec.hostNetwork:
            self._set(pod, None)

    def set_pod_address(self, uid: str, address: str) -> None:
        """Sets a pod's primary IP address, or "" for the node's, and begins to install its policies."""
        if uid in self._pods:
            self._set(self._pods[uid][0], address)

    def remove_pod(self, uid: str) -> None:
        """Forgets a pod whose processes have ended."""
        self._pods.pop(uid, None)
        if self.enforcer.actor is not None:
            self.enforcer.actor.remove_pod(uid)

    def selects(self, uid: str) -> bool:
        """Whether a policy selects a pod."""
        return self.enforcer.actor is not None and self.enforcer.actor.pods.selected(uid) is not None

    def is_unprotected(self, uid: str) -> bool:
        """Whether policies select a pod, and the node cannot put them into force."""
        return self.enforcer.actor is not None and self.enforcer.actor.is_unprotected(uid)

    def screen(self) -> "PolicyScreen | None":
        """Returns the policies in force for the userspace proxy, or None without a pod network."""
        if self._layout is None:
            return None
        from orchestra_agent.network.policies.screen import PolicyScreen

        enforcer = self.enforcer.actor
        return PolicyScreen(self._layout, None if enforcer is None else enforcer.verdicts())

    def selects_differently(self, one: core.Pod, other: core.Pod) -> bool:
        """Whether different policies may apply to two pods."""
        return self.enforcer.actor is not None and self.enforcer.actor.selects_differently(one, other)

    async def sync(self) -> None:
        """Puts all updates so far into effect. Raises: OSError."""
        if self.enforcer.actor is not None:
            await self.enforcer.actor.sync()
            if self.error:
                raise OSError(self.error)

    async def enforce(self, uid: str, *, was_selected: bool) -> None:
        """Returns once a pod's policies are in force. Raises: OSError, with the reason.

        `was_selected` means that a policy selected the pod before the agent's restart.

        So that the pod does not start unprotected, this raises until a master has sent all policies again, if
        the copy on disk was unreadable or seems incomplete: `was_selected`, but no policy selects it now.
        """
        if not self._is_synced and (
            self._was_disk_copy_unreadable or (was_selected and not self.selects(uid))
        ):
            raise OSError("the pod waits for a master, because the node has lost its network policies")
        # While the enforcer loads, its first policies may select this pod.
        if self.enforcer.needed.is_set():
            await (await self.enforcer.get()).enforce(uid)

    def _load(self) -> "Factory[Enforcer]":
        from orchestra_agent.network.policies.enforcer import Enforcer

        async def create() -> Enforcer:
            enforcer = Enforcer(self._inherited, self.save, self.record, self.changed, self.unprotected)
            enforcer.on_sync = self.screen_changed
            await enforcer.use(self._layout)
            self._set_all(enforcer)
            return enforcer

        return create

    def _set_all(self, enforcer: "Enforcer") -> None:
        for pod, address in self._pods.values():
            enforcer.set_pod(pod, self._number_of(address))

    def _set(self, pod: core.Pod, address: str | None) -> None:
        self._pods[pod.metadata.uid] = pod, address
        if self.enforcer.actor is not None:
            self.enforcer.actor.set_pod(pod, self._number_of(address))

    def _number_of(self, address: str | None) -> int | None:
        """Returns an address's offset in the node's pod CIDR.

        The result is 0 for "" (a pod in the node's network namespace), and None for an unknown address.
        """
        if address == "":
            return 0
        if address is None or self._layout is None:
            return None
        # `pod_number_of` returns 0 for an address outside that CIDR, which counts as unknown.
        return pod_number_of(self._layout, address) or None
