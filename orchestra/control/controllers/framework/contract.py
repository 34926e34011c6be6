"""The contract between controllers and their runner, and the context that controllers are made from."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import field
from typing import Protocol, TypeVar

from orchestra.aio.time_slicing import is_bulk_work_waiting
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.clock import Clock
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_bursts import PodBursts
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.selector_index import PodSelections
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.kinds import POD, ApiObject
from orchestra.store.events import Recorder
from orchestra.store.informer import Informer, Informers
from orchestra.store.kv.election import NO_TERM
from orchestra.store.objects import ObjectStore

K = TypeVar("K", bound=Hashable)

# The name of an object: namespace ("" for kinds without one) and name.
Key = tuple[str, str]

COOLDOWN_COUNT_MIN = 50
COOLDOWN_NS_EACH = 50_000
COOLDOWN_NS_MAX = 200_000_000


def key_of(obj: ApiObject) -> Key:
    """The key of an object."""
    return obj.metadata.namespace, obj.metadata.name


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a successful reconcile.

    requeue_after_ns: reconcile the key again after this time; None: when something changes.
    cooldown_ns: do not reconcile the key again within this time, so that many changes cost one reconcile.
    """

    requeue_after_ns: int | None = None
    cooldown_ns: int = 0


DONE = Outcome()


def until(at_ns: int | None, now_ns: int, *, cooldown_ns: int = 0) -> Outcome:
    """Requeues at a time, or not at all if it is None. Both times are readings of one clock."""
    return Outcome(None if at_ns is None else max(0, at_ns - now_ns), cooldown_ns)


def until_date(at_seconds: int | None, wall_ns: int) -> Outcome:
    """Requeues at a time of the wall clock, and at least once a minute until then: that clock may be set."""
    if at_seconds is None:
        return DONE
    return until(min(at_seconds * NS_PER_SECOND, wall_ns + 60 * NS_PER_SECOND), wall_ns)


def sooner(one: Outcome, other: Outcome) -> Outcome:
    """Requeues at the earlier time of both, with the longer cooldown."""
    times = [o.requeue_after_ns for o in (one, other) if o.requeue_after_ns is not None]
    return Outcome(min(times, default=None), max(one.cooldown_ns, other.cooldown_ns))


def cooldown_for(count: int) -> int:
    """The cooldown of an owner of `count` objects: 0 for a few, 50 ms for a thousand.

    Units: nanoseconds.
    """
    return 0 if count < COOLDOWN_COUNT_MIN else min(count * COOLDOWN_NS_EACH, COOLDOWN_NS_MAX)


@dataclass(frozen=True, slots=True)
class ControllerContext:
    """The dependencies of controllers. recorder: makes the event recorder of a component, by its name."""

    objects: ObjectStore
    informers: Informers
    liveness: Liveness
    recorder: Callable[[str], Recorder]
    clock: Clock
    settings: ControllerSettings
    loads: PodLoads
    selections: PodSelections = field(init=False)
    bursts: PodBursts = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "selections", PodSelections(self.informers.of(POD)))
        object.__setattr__(self, "bursts", PodBursts(self.clock, is_bulk_work_waiting))
        self.informers.of(POD).subscribe(self.bursts.pod_changed, replays=False)

    @property
    def lease_ns(self) -> int:
        """The longest lease that a node may hold."""
        return self.settings.node_lease_ms * NS_PER_MS + self.liveness.lease_extension_ns

    @property
    def is_waiting(self) -> bool:
        """Whether this master still waits for its term. Then handlers run, and workers do not."""
        return self.objects.guarded_store.guards == NO_TERM


class Reconciler(Protocol[K]):
    """One controller. The runner relies on nothing else.

    It is level-based: reconcile() gets a key, never an event, and reads the present state from the caches. So
    a missed or repeated event does no harm.
    """

    @property
    def queue(self) -> WorkQueue[K]:
        """The keys to reconcile. Informer handlers of the controller fill it."""
        ...

    @property
    def informers(self) -> Sequence[Informer]:
        """The caches that it reads. Work begins once all of them are synced."""
        ...

    def all_keys(self) -> Iterable[K]:
        """The keys to reconcile when the controller starts.

        A master that waits for its term calls it once, before it lists the pods. So a handler has to queue
        whatever a new pod in any state calls for.
        """
        ...

    async def reconcile(self, key: K) -> Outcome:
        """Takes the object one step towards its spec. Whatever it raises is retried with back-off."""
        ...
