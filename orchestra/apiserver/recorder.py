"""Records Kubernetes Events for the control plane's components, like client-go's event recorder.

An "event" is one occurrence, and an "Event" is the API object. An event that repeats within WINDOW_SECONDS
increments the count of the existing Event. `record` never blocks or raises; a background task writes the
Events in batches.

Source: client-go's tools/record/events_cache.go.
"""

import asyncio
import random
from collections import Counter, OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Literal, NamedTuple, Protocol

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, DeadlineExceeded, Forbidden, NotFound, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import ApiObject, api_version_of, kind_of
from orchestra.objects.times import time_from_ns
from orchestra.objects.traffic.drops import POLICY_DROPPED_REASON
from orchestra.pb import core

log = get_logger("store.events")

EventType = Literal["Normal", "Warning"]

WINDOW_SECONDS = 600
# The most Events that wait to be written. Beyond that, the oldest are dropped.
QUEUE_BOUND = 1000
# The most entries in each of the recorder's two LRU caches, `_recent` and `_buckets`.
CACHE_ENTRIES_MAX = 4096
BATCH_SIZE = 100
MESSAGE_LENGTH_MAX = 1024
# Rate limit for each object: a burst, then one more event each REFILL_SECONDS. Normal events and warnings
# have separate limits, so that the restarts of a container do not hide why it fails.
BURST = 25
REFILL_SECONDS = 300
# A NetworkPolicy may drop packets for days. The events about that use a separate token bucket of the object,
# so that they do not crowd out its other events.
REFILL_SECONDS_BY_REASON = {POLICY_DROPPED_REASON: 10}
# The refill interval for a group of objects that share their limits (see `EventRecorder.rate_limit_group`).
SHARED_REFILL_SECONDS = 30
# Every pod causes several Normal events with these reasons. To bound the writes when thousands of pods start,
# these events also have one cluster-wide rate limit: ROUTINE_BURST at once, then ROUTINE_PER_SECOND.
ROUTINE_REASONS = frozenset(
    (
        "SuccessfulCreate",
        "Scheduled",
        "Pulling",
        "Pulled",
        "Created",
        "Started",
        "Killing",
        "SuccessfulDelete",
    )
)
ROUTINE_BURST = 2000
ROUTINE_PER_SECOND = 100
# `Event.count` is an int32.
_COUNT_MAX = 2**31 - 1
RETRY_DELAY_INITIAL_MS = 100
RETRY_DELAY_MAX_MS = 5_000
WRITE_TRIES = 5


class _Identity(NamedTuple):
    """Events that are equal in all these fields are repeats, and are counted in one Event object."""

    # The uid of the involved object, and its "resource/namespace/name".
    uid: str
    object_path: str
    component: str
    host: str
    type: str
    reason: str
    message: str
    field_path: str


class _Recorded(NamedTuple):
    """An Event as last queued, to increment its count."""

    # Serialized, which takes a quarter of the memory.
    event: bytes
    # When it last occurred, on the monotonic clock.
    last_ns: int


@dataclass(slots=True)
class _TokenBucket:
    """A rate limit. Recording an event takes one token."""

    tokens: float
    # On the monotonic clock.
    refilled_at_ns: int

    def has_token(self, burst: int, refill_s: float, now_ns: int) -> bool:
        """Refills the bucket by one token per `refill_s`, and returns whether it has a whole token."""
        self.tokens = min(burst, self.tokens + (now_ns - self.refilled_at_ns) / NS_PER_SECOND / refill_s)
        self.refilled_at_ns = now_ns
        return self.tokens >= 1

    def is_full(self, now_ns: int) -> bool:
        """Whether an object's bucket has all its tokens again, even at the slowest rate of refilling."""
        return self.tokens + (now_ns - self.refilled_at_ns) / NS_PER_SECOND / REFILL_SECONDS >= BURST


@dataclass(frozen=True, slots=True)
class RecorderStatus:
    """Numbers of events, for monitoring. All but `queued` count from the start of the recorder."""

    written: int = 0
    # Discarded because the queue was full.
    dropped: int = 0
    # Discarded by a rate limit.
    limited: int = 0
    # Could not be built or written.
    failed: int = 0
    # Waiting to be written now.
    queued: int = 0


class Recorder(Protocol):
    """Records Events under one component's name."""

    def record(
        self,
        obj: ApiObject,
        type: EventType,
        reason: str,
        message: str,
        *,
        host: str = "",
        times: int = 1,
        field_path: str = "",
    ) -> None:
        """Records an event about an object. Never blocks or raises."""
        ...


class EventRecorder:
    """Records Events under a default component's name. Nothing is written unless a task runs `run`."""

    def __init__(self, objects: ObjectStore, component: str, host: str = "") -> None:
        self._objects = objects
        self._component = component
        self._host = host
        self._rng: random.Random = objects.rng
        # The timestamp in the name of the newest Event. It increases strictly, even if the clock does not.
        self._last_name_ns = 0
        # Both are in least-recently-used order. `_buckets` has the rate limits of objects and of groups.
        self._recent: OrderedDict[str, _Recorded] = OrderedDict()
        self._buckets: OrderedDict[str, _TokenBucket] = OrderedDict()
        self._buckets_swept_ns = objects.clock.monotonic_ns()
        self._routine_bucket = _TokenBucket(ROUTINE_BURST, objects.clock.monotonic_ns())
        # By namespace and name, so that an event that repeats while it is queued is written only once.
        self._queue: OrderedDict[tuple[str, str], core.Event] = OrderedDict()
        self._wake = asyncio.Event()
        # Set while no event is queued or being written.
        self._idle = asyncio.Event()
        self._idle.set()
        # By the name of a field of RecorderStatus.
        self._counts: Counter[str] = Counter()
        # A hook that the recorder's owner may replace. It returns the name of a group of objects that share
        # their rate limits, or "" if the object has its own. The pods of a workload that scales to zero when
        # idle form one group, or else the new pods of every scale-up would get BURST more events each.
        self.rate_limit_group: Callable[[ApiObject], str] = lambda obj: ""

    def status(self) -> RecorderStatus:
        return RecorderStatus(**self._counts, queued=len(self._queue))

    def release(self) -> None:
        """Frees the memory of past events, after `run` has stopped."""
        self._recent.clear()
        self._buckets.clear()

    def for_component(self, component: str) -> "ComponentRecorder":
        """A recorder under another component's name, which shares this one's queue and counts."""
        return ComponentRecorder(self, component)

    def record(
        self,
        obj: ApiObject,
        type: EventType,
        reason: str,
        message: str,
        *,
        host: str = "",
        component: str = "",
        times: int = 1,
        field_path: str = "",
    ) -> None:
        """Records an event about an object. Never blocks or raises.

        host, component: the event's source, if it differs from the recorder's defaults.
        times: how many occurrences this call reports.
        field_path: the part of the object that the event is about, such as `spec.containers{web}`.
        """
        try:
            text = message[:MESSAGE_LENGTH_MAX]
            self._record(
                obj, type, reason, text, component or self._component, host or self._host, times, field_path
            )
        except Exception as error:  # noqa: BLE001 - recording must not fail the caller's work
            self._counts["failed"] += 1
            log.error("cannot record an event", error, reason=reason)

    def _record(
        self,
        obj: ApiObject,
        type_: str,
        reason: str,
        message: str,
        component: str,
        host: str,
        times: int,
        field_path: str,
    ) -> None:
        clock = self._objects.clock
        now_ns = clock.monotonic_ns()
        is_routine = reason in ROUTINE_REASONS and type_ == "Normal"
        if is_routine and not self._routine_bucket.has_token(ROUTINE_BURST, 1 / ROUTINE_PER_SECOND, now_ns):
            self._counts["limited"] += 1
            return
        metadata = obj.metadata
        wall_ns = clock.wall_ns()
        object_path = f"{kind_of(obj).resource}/{metadata.namespace}/{metadata.name}"
        bucket_key = f"{metadata.uid or object_path}/{type_}"
        refill_s = REFILL_SECONDS
        if reason in REFILL_SECONDS_BY_REASON:
            bucket_key = f"{bucket_key}/{reason}"
            refill_s = REFILL_SECONDS_BY_REASON[reason]
        elif group := self.rate_limit_group(obj):
            bucket_key = f"{group}/{type_}"
            refill_s = SHARED_REFILL_SECONDS
        if not self._take_token(bucket_key, refill_s, now_ns):
            self._counts["limited"] += 1
            return
        if is_routine:
            self._routine_bucket.tokens -= 1
        identity = _Identity(metadata.uid, object_path, component, host, type_, reason, message, field_path)
        # One string takes half the memory of the identity's eight.
        key = repr(tuple(identity))
        previous = self._recent.get(key)
        if previous is not None and now_ns - previous.last_ns < WINDOW_SECONDS * NS_PER_SECOND:
            event = core.Event.FromString(previous.event)
            event.count = min(event.count + times, _COUNT_MAX)
            event.lastTimestamp.CopyFrom(time_from_ns(wall_ns))
        else:
            event = self._new_event(obj, identity, wall_ns)
            event.count = times
        self._recent[key] = _Recorded(event.SerializeToString(), now_ns)
        self._recent.move_to_end(key)
        window_start_ns = now_ns - WINDOW_SECONDS * NS_PER_SECOND
        while (
            len(self._recent) > CACHE_ENTRIES_MAX
            or next(iter(self._recent.values())).last_ns <= window_start_ns
        ):
            self._recent.popitem(last=False)
        self._enqueue(event)

    def _new_event(self, obj: ApiObject, identity: _Identity, wall_ns: int) -> core.Event:
        kind = kind_of(obj)
        metadata = obj.metadata
        namespace = metadata.namespace or NAMESPACE_DEFAULT
        now = time_from_ns(wall_ns)
        event = core.Event(
            reason=identity.reason,
            message=identity.message,
            type=identity.type,
            count=1,
            firstTimestamp=now,
            lastTimestamp=now,
            reportingComponent=identity.component,
            reportingInstance=identity.host,
        )
        event.source.component = identity.component
        if identity.host:
            event.source.host = identity.host
        # kubectl sorts the events of the same second by name, so the name's suffix begins with the time. The
        # object's name is shortened so that the result stays within the limit of 253 characters.
        self._last_name_ns = max(wall_ns, self._last_name_ns + 1)
        name = f"{metadata.name[:230]}.{self._last_name_ns:016x}{self._rng.getrandbits(16):04x}"
        event.metadata.name = name
        event.metadata.namespace = namespace
        event.metadata.uid = self._objects.new_uid()
        event.metadata.creationTimestamp.CopyFrom(now)
        involved = event.involvedObject
        involved.kind = kind.kind
        involved.apiVersion = api_version_of(obj)
        involved.name = metadata.name
        involved.uid = metadata.uid
        if identity.field_path:
            involved.fieldPath = identity.field_path
        if metadata.namespace:
            involved.namespace = metadata.namespace
        if metadata.resourceVersion:
            involved.resourceVersion = metadata.resourceVersion
        return event

    def _take_token(self, bucket_key: str, refill_s: int, now_ns: int) -> bool:
        """Takes a token from the bucket with this key. Returns False if the bucket is empty."""
        if now_ns - self._buckets_swept_ns >= REFILL_SECONDS * NS_PER_SECOND:
            self._buckets_swept_ns = now_ns
            # A full bucket is the same as a new one. Most belong to deleted objects.
            for key in [key for key, each in self._buckets.items() if each.is_full(now_ns)]:
                del self._buckets[key]
        bucket = self._buckets.get(bucket_key)
        if bucket is None:
            bucket = self._buckets[bucket_key] = _TokenBucket(BURST, now_ns)
            if len(self._buckets) > CACHE_ENTRIES_MAX:
                self._buckets.popitem(last=False)
        else:
            self._buckets.move_to_end(bucket_key)
        if not bucket.has_token(BURST, refill_s, now_ns):
            return False
        bucket.tokens -= 1
        return True

    def _enqueue(self, event: core.Event) -> None:
        key = (event.metadata.namespace, event.metadata.name)
        self._queue[key] = event
        if len(self._queue) > QUEUE_BOUND:
            self._queue.popitem(last=False)
            self._counts["dropped"] += 1
        self._idle.clear()
        self._wake.set()

    async def flushed(self) -> None:
        """Returns when all recorded events have been written or discarded. `run` must be running."""
        await self._idle.wait()

    async def run(self) -> None:
        """Writes recorded events in batches, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._queue:
                await yield_if_due()
                await self._write_batch()
            self._idle.set()

    async def _write_batch(self) -> None:
        """Writes the oldest queued event, together with other queued events of its namespace."""
        namespace = next(iter(self._queue))[0]
        keys = list(islice((key for key in self._queue if key[0] == namespace), BATCH_SIZE))
        batch = [self._queue.pop(key) for key in keys]
        backoff = Backoff(RETRY_DELAY_INITIAL_MS, RETRY_DELAY_MAX_MS, rng=self._rng)
        for _ in range(WRITE_TRIES):
            try:
                await self._objects.put_events(namespace, batch)
            except (Unavailable, DeadlineExceeded) as error:
                log.debug("cannot write events now, retrying", why=error, events=len(batch))
                await asyncio.sleep(backoff.next_ms() / 1000)
            except (NotFound, Forbidden) as error:
                log.debug("dropped events of a deleted namespace", namespace=namespace, why=error)
                self._counts["failed"] += len(batch)
                return
            except ApiError as error:
                log.warning("the store refused events", error, namespace=namespace, events=len(batch))
                self._counts["failed"] += len(batch)
                return
            else:
                self._counts["written"] += len(batch)
                return
        log.warning("dropped events: the store does not answer", events=len(batch))
        self._counts["failed"] += len(batch)


class ComponentRecorder:
    """Records under one component's name through a shared EventRecorder."""

    __slots__ = ("_component", "_recorder")

    def __init__(self, recorder: EventRecorder, component: str) -> None:
        self._recorder = recorder
        self._component = component

    def record(
        self,
        obj: ApiObject,
        type: EventType,
        reason: str,
        message: str,
        *,
        host: str = "",
        times: int = 1,
        field_path: str = "",
    ) -> None:
        """Records an event about an object. Never blocks or raises."""
        self._recorder.record(
            obj,
            type,
            reason,
            message,
            host=host,
            component=self._component,
            times=times,
            field_path=field_path,
        )
