"""Collects what the plans for a volume's copies need to know, from the caches and the leader's memory."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import field
from functools import cache, partial
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.storage.plans.copies.model import Company, Seen, Trouble
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE
from orchestra.objects.volumes.copies import MOVE, read_copies
from orchestra.pb import core, storage
from orchestra.store.informer import BY_NODE
from orchestra.store.volume_caches import VolumeCaches

REPLICAS_AT_ONCE: Final = 4
_BY_TASK: Final = "volume-task"

# The scheduler's reason for not putting some pods on a node that has some others, or "".
WhyUnplaced = Callable[[Sequence[core.Pod], core.Node, Sequence[core.Pod]], str]


@dataclass(slots=True)
class Memory:
    """What a leader remembers of a volume beyond the store, as `Seen` has it. A new one starts without it."""

    troubles: dict[str, Trouble] = field(default_factory=dict)
    copied_ns: int | None = None
    begun_ns: int | None = None
    ended_ns: int | None = None
    full: set[str] = field(default_factory=set)
    changed: asyncio.Event = field(default_factory=asyncio.Event)


def _task_ids(volume: storage.PersistentVolume) -> list[str]:
    try:
        copies = read_copies(volume)
    except BadRequest:
        return []
    return sorted({each.id for each in (copies.task, copies.ended) if each})


class VolumeSights:
    """Makes the `Seen` of any volume. The controller keeps `memories` and `replicating` up to date."""

    def __init__(self, context: ControllerContext, why_unplaced: WhyUnplaced) -> None:
        self._context = context
        self._why_unplaced = why_unplaced
        self._began_ns = context.clock.monotonic_ns()
        self.caches = VolumeCaches(context.informers)
        self.nodes = context.informers.of(NODE)
        self.caches.volumes.add_index(_BY_TASK, _task_ids)
        self.memories: dict[str, Memory] = {}
        self.replicating = 0

    def claim(self, volume: storage.PersistentVolume) -> storage.PersistentVolumeClaim | None:
        """The claim that is bound to a volume."""
        claim = self.caches.claims.get(volume.spec.claimRef.namespace, volume.spec.claimRef.name)
        return claim if claim is not None and volumes.are_bound(claim, volume) else None

    def volumes_of(self, pod: core.Pod, names: Sequence[str]) -> list[storage.PersistentVolume]:
        """The volumes that are bound to these claims of a pod."""
        claims = (self.caches.claims.get(pod.metadata.namespace, name) for name in names)
        return [volume for claim in claims if claim and (volume := self.caches.volume_of(claim)) is not None]

    def _pods(self, volume: storage.PersistentVolume) -> list[core.Pod]:
        ref = volume.spec.claimRef
        pods = self.caches.pods_using(f"{ref.namespace}/{ref.name}") if self.claim(volume) else ()
        return [pod for pod in pods if not is_finished(pod)]

    def _lost_ns(self, node: str) -> int | None:
        state = self._context.liveness.state(node)
        if state is not None:
            return state.suspect_since_ns()
        opened_ns = self._context.liveness.opened_ns
        return self._context.clock.monotonic_ns() if opened_ns is None else max(self._began_ns, opened_ns)

    def _is_leaving(self, node: str) -> bool:
        state = self._context.liveness.state(node)
        return state is not None and state.is_leaving

    def see(self, volume: storage.PersistentVolume | None) -> Seen | None:
        """Returns None for a volume that can have no copies."""
        if volume is None or not volumes.node_of(volume) or volumes.is_marked_for_erasure(volume):
            return None
        found = self.caches.classes.get("", volume.spec.storageClassName)
        memory = self.memories.get(volume.metadata.name) or Memory()
        clock = self._context.clock
        liveness = self._context.liveness
        return Seen(
            volume,
            self._pods(volume),
            self.nodes.list,
            self._lost_ns,
            {} if found is None else found.parameters,
            now_ns=clock.monotonic_ns(),
            time=clock.wall_ns() // NS_PER_SECOND,
            lease_ns=self._context.lease_ns,
            troubles=memory.troubles,
            copied_ns=memory.copied_ns,
            is_busy=self.replicating >= REPLICAS_AT_ONCE,
            begun_ns=memory.begun_ns,
            ended_ns=memory.ended_ns,
            full=memory.full,
            is_leaving=self._is_leaving,
            is_unaccounted=liveness.after_planned_stop and liveness.state(volumes.node_of(volume)) is None,
            find_company=cache(partial(self._company, volume)),
            why_unplaced=lambda pods, node: self._why_unplaced(
                pods, node, self.caches.pods.by_index(BY_NODE, node.metadata.name)
            ),
        )

    def linked(
        self, first: storage.PersistentVolume
    ) -> tuple[list[core.Pod], list[storage.PersistentVolume]]:
        """Returns the pods and the other volumes of a volume's company."""
        found = {first.metadata.name: first}
        pods = {}
        # While a move holds the volumes, there may be no pod that links them.
        if _task_ids(first) and (task := read_copies(first).task) and task.verb == MOVE:
            found |= {each.metadata.name: each for each in self.caches.volumes.by_index(_BY_TASK, task.id)}
        waiting = list(found.values())
        while waiting:
            for pod in self._pods(waiting.pop()):
                if pod.metadata.uid in pods:
                    continue
                pods[pod.metadata.uid] = pod
                # The replacement of a pod gets new ephemeral volumes.
                names = [each.volumeSource.persistentVolumeClaim.claimName for each in pod.spec.volumes]
                for volume in self.volumes_of(pod, list(filter(None, names))):
                    # A declared volume that several nodes reach does not tie its pods to each other.
                    if volume.metadata.name not in found and volumes.node_of(volume):
                        waiting.append(volume)
                    found.setdefault(volume.metadata.name, volume)
        return list(pods.values()), [found[name] for name in sorted(found) if name != first.metadata.name]

    def _company(self, volume: storage.PersistentVolume) -> Company:
        pods, others = self.linked(volume)
        declared = [each for each in others if not volumes.node_of(each)]
        return Company(pods, [seen for each in others if (seen := self.see(each))], declared)
