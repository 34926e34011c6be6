"""The interface that every controller implements, and the dependencies that it is created with.

A *cooldown* is a time after a reconcile during which the same key is not reconciled again. Changes that
arrive meanwhile are then handled by a single reconcile.
"""

import random
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from orchestra.aio.time_slicing import is_bulk_work_waiting
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.long_leases import LongLeases
from orchestra.control.controllers.framework.pod_bursts import PodBursts
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.framework.sites import Sites
from orchestra.control.home.tracker import Home
from orchestra.informers import Informer, Informers
from orchestra.objects.kinds import NODE, POD, ApiObject
from orchestra.pb import core
from orchestra.store.kv.election import NO_TERM

K = TypeVar("K", bound=Hashable)
# A function of the pods to place, a node, and the pods that are on that node already. It returns the
# scheduler's reason why the pods do not fit, or "" if they do.
WhyUnplaced = Callable[[Sequence[core.Pod], core.Node, Sequence[core.Pod]], str]

# The work queue key of an object: its namespace ("" for cluster-scoped kinds) and its name.
Key = tuple[str, str]

# An object that owns fewer objects than this, such as a ReplicaSet with few pods, gets no cooldown.
COOLDOWN_COUNT_MIN = 50
COOLDOWN_NS_PER_OBJECT = 50_000
COOLDOWN_NS_MAX = 200_000_000
# The same three values for the pods of a workload that are still starting.
_STARTING_COUNT_MIN = 10
_STARTING_NS_PER_POD = 3_000_000
_STARTING_NS_MAX = 100_000_000


def key_of(obj: ApiObject) -> Key:
    """Returns the namespace and the name of an object."""
    return obj.metadata.namespace, obj.metadata.name


@dataclass(frozen=True, slots=True)
class ReconcileResult:
    """The result of a successful reconcile, like controller-runtime's `reconcile.Result`."""

    # Reconcile the key again after this time. With None, the key waits until a handler queues it.
    requeue_after_ns: int | None = None
    # Do not reconcile the key again within this time, so that many changes cost one reconcile.
    cooldown_ns: int = 0


DONE = ReconcileResult()


def requeue_at(at_ns: int | None, now_ns: int, *, cooldown_ns: int = 0) -> ReconcileResult:
    """Returns a result that requeues the key at `at_ns`, or not at all if that is None.

    `at_ns` must come from the same reading of the clock as the decision to wait: with a later reading, a time
    that has just passed would be neither acted on nor waited for. `now_ns` is of the same clock, read after
    the reconcile's last `await`. A timer may fire a little early, so each reconcile returns its time again.
    """
    return ReconcileResult(None if at_ns is None else max(0, at_ns - now_ns), cooldown_ns)


def requeue_at_unix_time(at_seconds: int | None, wall_ns: int) -> ReconcileResult:
    """Returns a result that requeues the key at a Unix time, or not at all if that is None.

    The key is also requeued once a minute until then, because the wall clock may be adjusted.
    """
    if at_seconds is None:
        return DONE
    return requeue_at(min(at_seconds * NS_PER_SECOND, wall_ns + 60 * NS_PER_SECOND), wall_ns)


def earliest_requeue(first: ReconcileResult, second: ReconcileResult) -> ReconcileResult:
    """Combines two results into one that has the earlier requeue time and the longer cooldown."""
    delays_ns = [result.requeue_after_ns for result in (first, second) if result.requeue_after_ns is not None]
    return ReconcileResult(min(delays_ns, default=None), max(first.cooldown_ns, second.cooldown_ns))


def cooldown_ns_for(count: int) -> int:
    """Returns the cooldown for an owner of `count` objects: 0 for a few, 50 ms for a thousand."""
    return 0 if count < COOLDOWN_COUNT_MIN else min(count * COOLDOWN_NS_PER_OBJECT, COOLDOWN_NS_MAX)


def cooldown_ns_while_starting(starting: int) -> int:
    """Returns the cooldown for a workload that only waits for `starting` pods to start.

    A node starts pods one after another, and without a cooldown each would cause a write of the workload's
    status. The last few pods get no cooldown, so the end of a rollout is reported at once.
    """
    return 0 if starting < _STARTING_COUNT_MIN else min(starting * _STARTING_NS_PER_POD, _STARTING_NS_MAX)


@dataclass(frozen=True, slots=True)
class ControllerContext:
    """The dependencies that all controllers share."""

    objects: ObjectStore
    informers: Informers
    liveness: Liveness
    # Returns the event recorder for a component's name, such as `deployment-controller`.
    recorder: Callable[[str], Recorder]
    clock: Clock
    settings: ControllerSettings
    loads: PodLoads
    # None for controllers without a scheduler.
    home: Home | None = None
    selections: PodSelectorIndex = field(init=False)
    bursts: PodBursts = field(init=False)
    sites: Sites = field(init=False)
    long_leases: LongLeases = field(init=False)

    @property
    def rng(self) -> random.Random:
        """The random number generator for jitter and random choices. Tests can give it a fixed seed."""
        return self.objects.rng

    def __post_init__(self) -> None:
        object.__setattr__(self, "selections", PodSelectorIndex(self.informers.of(POD)))
        # Controllers may run for a limited time in each event loop iteration. `is_bulk_work_waiting` returns
        # whether they used up that time in the last one, which means that they are overloaded.
        object.__setattr__(self, "bursts", PodBursts(self.clock, is_bulk_work_waiting))
        sites = Sites(self.informers.of(NODE), self.liveness, self.clock, self.settings)
        object.__setattr__(self, "sites", sites)
        object.__setattr__(
            self, "long_leases", LongLeases(self.informers.of(NODE), self.liveness, self.clock)
        )
        self.informers.of(POD).subscribe(self.bursts.pod_changed, replays=False)

    @property
    def lease_ns(self) -> int:
        """The longest lease that a node may hold, from this leader or an earlier one."""
        lease_ms = max(self.settings.lease_ms, self.liveness.former_lease_ms)
        return lease_ms * NS_PER_MS + self.liveness.lease_extension_ns

    def lease_ns_of(self, node: str, lost_at_ns: int) -> int:
        """Like `lease_ns`, for a lost node that may keep renewing its lease while its site is cut off."""
        return self.lease_ns + self.sites.self_renewal_ns(node, lost_at_ns)

    @property
    def is_standby(self) -> bool:
        """Whether this master is not yet the leader, so that the store refuses its controllers' writes.

        A standby master already runs the informers' handlers, but no workers.
        """
        return self.objects.guarded_store.guards == NO_TERM


class Reconciler(Protocol[K]):
    """The logic of one controller. The runner needs nothing but these members.

    A reconciler is level-triggered: `reconcile` gets a key, never an event, and reads the current state from
    the caches. So a missed or repeated event does no harm.
    """

    @property
    def queue(self) -> WorkQueue[K]:
        """The keys to reconcile. The controller's informer handlers add them."""
        ...

    @property
    def informers(self) -> Sequence[Informer]:
        """The caches that the controller reads. Its workers start once all of these are synced."""
        ...

    def all_keys(self) -> Iterable[K]:
        """Returns the keys to reconcile when the controller starts.

        A standby master calls this while its pod cache is still empty, and does not call it again on becoming
        the leader. Keys that are derived from pods are then missing. So the controller's pod handler must
        queue them too, for every pod that enters the cache, even one that has already finished.
        """
        ...

    async def reconcile(self, key: K) -> ReconcileResult:
        """Moves the object one step towards its spec. Any exception causes a retry with back-off."""
        ...
