"""The committed commands, and the leader's term that each belongs to.

A leader's write carries the guard of its term. None may be committed after the next term has begun, and
changes that only a leader makes must have a guard.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from orchestra.objects.kinds import (
    CUSTOM_RESOURCE_DEFINITION,
    ENDPOINT_SLICE,
    EVENT,
    NAMESPACE,
    NODE,
    POD,
    POD_DISRUPTION_BUDGET,
    RESOURCE_QUOTA,
    VOLUME_ATTACHMENT,
    Kind,
)
from orchestra.store.kv.election import LEADER_KEY
from orchestra.store.mvcc.commands import Command
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import CompareTarget, Event, Range, Txn
from tests.simulation.cluster.state import State, Violation, controller_uid, is_deleting, is_evicted, title
from tests.simulation.group.record import Record

REGISTRY = b"/registry/"

# A change: its event, the kind, the object before and after.
Saw = Callable[[Event, Kind, Any, Any], None]


@dataclass(frozen=True, slots=True)
class Begun:
    """A leader's term, from the leader's key. moment: when the key was committed."""

    name: str
    term: int
    revision: int
    moment: float


class Committed(Record):
    """The history of a cluster. state: all objects. saw: called with every change when the first master
    applies it. failed: called with violations.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        super().__init__(now)
        self.state = State()
        self.leader_term: Begun | None = None
        self.terms = 0
        self.guarded = 0
        self.saw: Saw = lambda event, kind, old, new: None
        self.failed: Callable[[Exception], None] = lambda error: None
        self._command: Command | None = None

    def applied(self, machine: KvStateMachine, index: int, command: Command | None, outcome: object) -> None:
        command = _plain(command)
        self._command = command
        try:
            super().applied(machine, index, command, outcome)
        except AssertionError as violation:
            self.failed(violation)

    def _happened(self, machine: KvStateMachine) -> None:
        super()._happened(machine)
        guard = _guard(self._command)
        if guard is not None:
            self.guarded += 1
            if self.leader_term is None or guard != self.leader_term.revision:
                raise Violation(
                    f"a write carries the guard of term {guard}, but {self.leader_term} has begun"
                )
        for event in self.events[machine.revision]:
            if event.kv.key == LEADER_KEY:
                self._began(event)
                continue
            self.state.revision = event.kv.mod_revision
            change = self.state.apply(event)
            if change is None:
                continue
            if guard is None and isinstance(self._command, Txn):
                _check_unguarded(*change)
            self.saw(event, *change)

    def _began(self, event: Event) -> None:
        said = json.loads(event.kv.value)
        before, now = (
            self.leader_term,
            Begun(said["name"], said["term"], event.kv.mod_revision, self._now()),
        )
        if before is not None and (
            now.term < before.term or (now.term == before.term and now.name != before.name)
        ):
            raise Violation(f"{now} follows {before}")
        self.leader_term = now
        self.terms += 1

    def has(self, kind: Kind, obj: Any) -> bool:
        """Whether an object was committed as the API answered it."""
        key = kind.key(obj.metadata.namespace, obj.metadata.name).encode()
        found = self.at(key, int(obj.metadata.resourceVersion))
        if found is None or found.mod_revision != int(obj.metadata.resourceVersion):
            return False
        return bool(kind.message.FromString(found.value).metadata.uid == obj.metadata.uid)

    def check(self, machine: KvStateMachine) -> None:
        """Compares a machine with the committed state. Raises: Violation."""
        held = machine.range(Range(REGISTRY, prefix_end(REGISTRY))).kvs
        wanted = self.range(REGISTRY, prefix_end(REGISTRY), self.newest_revision)
        if [(kv.key, kv.mod_revision, kv.value) for kv in held] != [
            (kv.key, kv.mod_revision, kv.value) for kv in wanted
        ]:
            raise Violation(f"a master holds {len(held)} objects, not the {len(wanted)} that were committed")


def _plain(command: Any) -> Any:
    """The command in a form that equals one read from a log."""
    if not isinstance(command, Txn):
        return command
    success, failure = (tuple(map(_plain, ops)) for ops in (command.success, command.failure))
    return Txn(tuple(command.compare), success, failure)


def _guard(command: Command | None) -> int | None:
    """The revision in the guard of a leader's write, None without a guard."""
    if not isinstance(command, Txn):
        return None
    for compare in command.compare:
        if compare.key == LEADER_KEY and compare.target is CompareTarget.MOD:
            if any(getattr(op, "key", None) == LEADER_KEY for op in command.success):
                return None
            return int(compare.value)  # type: ignore[arg-type]
    return None


def _check_unguarded(kind: Kind, old: Any, new: Any) -> None:
    """Only writes of users may lack a guard. Raises: Violation."""
    if kind in (POD_DISRUPTION_BUDGET, RESOURCE_QUOTA) or (
        kind is POD and old and new and is_evicted(old, new)
    ):
        # Users' evictions and creates write these statuses too.
        return
    what = ""
    if kind in (ENDPOINT_SLICE, EVENT):
        what = "is a controller's"
    elif old is None:
        if kind in (NODE, VOLUME_ATTACHMENT) or controller_uid(new):
            what = "was made"
    # The status of a VolumeAttachment is written by its driver.
    elif new is not None and kind not in (NAMESPACE, VOLUME_ATTACHMENT):
        if kind is POD and new.spec.nodeName != old.spec.nodeName:
            what = "was bound"
        elif kind is CUSTOM_RESOURCE_DEFINITION and is_deleting(new) and not is_deleting(old):
            # A user's delete sets the condition Terminating.
            pass
        elif hasattr(new, "status") and new.status != old.status:
            what = "has another status"
    if what:
        raise Violation(f"{title(new if new is not None else old)} {what}, without a leader's guard")
