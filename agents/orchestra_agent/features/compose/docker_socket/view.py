"""The containers that one pod sees, and the events that follow from their changes. It does no I/O."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Final, NamedTuple

from orchestra.base.errors import BadRequest, NotFound
from orchestra.pb.docker_socket_v1_pb2 import Container

_EVENTS_MAX: Final = 1024
# Events refer to earlier states of containers, which would otherwise be freed.
_EVENTS_BYTES_MAX: Final = 4 << 20
_ALIVE: Final = ("running", "paused")


class Event(NamedTuple):
    # Docker's word, such as "start" or "health_status: healthy".
    action: str
    container: Container
    time_ns: int
    # Besides the container's labels, name and image.
    attributes: Mapping[str, str] = {}


class ContainerView:
    """Events are numbered from 0, and only the newest are kept."""

    def __init__(self) -> None:
        # By ID.
        self.containers: dict[str, Container] = {}
        # False until the first update, which causes no events.
        self.is_known = False
        # The number that the next event gets.
        self.next_event = 0
        # Earlier events may be about containers that the pod may no longer see, so they are not repeated.
        self._first_repeatable = 0
        self._events: deque[Event] = deque()
        self._events_bytes = 0

    def replace(self, containers: Iterable[Container], now_ns: int) -> None:
        """Applies a complete list, which does not tell why a container is missing."""
        listed = {each.id: each for each in containers}
        removed = self.containers.keys() - listed.keys()
        self.update(listed.values(), removed, now_ns, has_lost_access=bool(removed))

    def update(
        self, changed: Iterable[Container], removed: Iterable[str], now_ns: int, *, has_lost_access: bool
    ) -> None:
        for old in filter(None, [self.containers.pop(key, None) for key in removed]):
            self._record(_removal_events(old, now_ns))
        for new in changed:
            previous = self.containers.get(new.id)
            if previous is not None and _has_forgotten_image(previous, new):
                new.image.CopyFrom(previous.image)
            self.containers[new.id] = new
            if self.is_known:
                self._record(_change_events(previous, new, now_ns))
        self.is_known = True
        if has_lost_access:
            self._first_repeatable = self.next_event

    def _record(self, events: Iterable[Event]) -> None:
        for event in events:
            self._events.append(event)
            self._events_bytes += event.container.ByteSize()
            self.next_event += 1
        while len(self._events) > _EVENTS_MAX or self._events_bytes > _EVENTS_BYTES_MAX:
            self._events_bytes -= self._events.popleft().container.ByteSize()

    def first_event_since(self, time_ns: int) -> int:
        """Returns the number of the first replayable event at or after a time."""
        recent_count = sum(each.time_ns >= time_ns for each in self._events)
        return max(self._first_repeatable, self.next_event - recent_count)

    def events_from(self, number: int) -> list[Event] | None:
        """Returns the events from a number on, or None if some of them are no longer kept."""
        skipped = len(self._events) - (self.next_event - number)
        return None if skipped < 0 else list(islice(self._events, skipped, None))

    def find(self, reference: str, own: Container | None, own_hostname: str) -> Container:
        """Returns the container with an ID, a name or a prefix of an ID. Raises: NotFound, BadRequest.

        Under Docker, a container's host name is a prefix of its ID. So the host name of `own`, the
        container that asks, is accepted too.
        """
        if reference in self.containers:
            return self.containers[reference]
        own_namespace = "" if own is None else own.namespace
        # Projects in different namespaces may have the same name, and so has a container's replacement.
        if named := [each for each in self.containers.values() if each.name == reference.removeprefix("/")]:
            return min(named, key=lambda each: (each.namespace != own_namespace, each.state == "removing"))
        if own is not None and reference == own_hostname:
            return own
        match [each for key, each in self.containers.items() if key.startswith(reference)]:
            case []:
                raise NotFound(f"No such container: {reference}")
            case [found]:
                return found
        raise BadRequest(f"multiple IDs found with provided prefix: {reference}")


def _has_forgotten_image(old: Container, new: Container) -> bool:
    """Whether the leader lacks the details of an image, as a new one does until the node has connected."""
    return old.image_id == new.image_id and old.HasField("image") and not new.HasField("image")


def _exit_event(container: Container, now_ns: int) -> Event:
    return Event("die", container, now_ns, {"exitCode": str(container.exit_code)})


def _removal_events(container: Container, now_ns: int) -> Iterator[Event]:
    if container.state in _ALIVE:
        yield _exit_event(container, now_ns)
    yield Event("destroy", container, now_ns)


def _change_events(old: Container | None, new: Container, now_ns: int) -> Iterator[Event]:
    if old is None:
        yield Event("create", new, now_ns)
        old = Container(name=new.name, state="created")
    if old.name != new.name:
        yield Event("rename", new, now_ns, {"oldName": f"/{old.name}"})
    was_alive = old.state in _ALIVE
    is_alive = new.state in _ALIVE
    # A pod's status may skip a whole run, or the end of one.
    has_started = bool(new.started) and (new.started, new.restart_count) != (old.started, old.restart_count)
    if was_alive and (has_started or not is_alive):
        yield _exit_event(new, now_ns)
    if is_alive and (has_started or not was_alive or _is_reached_differently(old, new)):
        yield Event("start", new, now_ns)
    elif has_started and not was_alive:
        yield Event("start", new, now_ns)
        yield _exit_event(new, now_ns)
    if is_alive and (old.state == "paused") != (new.state == "paused"):
        yield Event("pause" if new.state == "paused" else "unpause", new, now_ns)
    if is_alive and old.health != new.health and new.health != "starting" and (new.health or was_alive):
        yield Event(f"health_status: {new.health or 'healthy'}", new, now_ns)


def _is_reached_differently(old: Container, new: Container) -> bool:
    """Whether something has changed that is fixed at the start under Docker, where proxies read it then."""
    return (old.addresses, old.image) != (new.addresses, new.image)
