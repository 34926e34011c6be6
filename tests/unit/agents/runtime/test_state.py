"""The state that one version of the spawner hands to the next."""

import json
from typing import Any, Self

import pytest

from orchestra_agent.runtime.spawner.containers.forker import Forker
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.containers.sandbox import Sandbox
from orchestra_agent.runtime.spawner.defaults import blank_config
from orchestra_agent.runtime.spawner.server.daemon import STATE_CLASSES
from orchestra_agent.runtime.spawner.state import Serializable, pack, unpack
from tests.released.versions import LAST_RELEASE, RELEASED


class Thing(Serializable):
    def __init__(self) -> None:
        self.plain: Any = [1, 2.5, "three", None, True]
        self.other: Thing | None = None

    @classmethod
    def empty(cls) -> Self:
        return cls()


class Older(Serializable):
    """Thing in an older version: it lacks a field, and has one that was removed."""

    def __init__(self) -> None:
        self.plain = "old"
        self.forgotten = 1

    @classmethod
    def empty(cls) -> Self:
        return cls()


Older.__name__ = "Thing"


@pytest.mark.parametrize(
    "value",
    [b"\x00\xff", bytearray(b"ab"), (1, (2,)), {"a": {1: b"x"}, 5: (6,)}, {1, 2}, "\udcff", {}, [], ()],
)
def test_values_round_trip(value: Any) -> None:
    thing = Thing()
    thing.plain = value
    back = unpack(pack(thing), (Thing,))
    assert back.plain == value
    assert type(back.plain) is type(value)


def test_shared_objects_stay_shared() -> None:
    first, second = Thing(), Thing()
    first.other = second
    back = unpack(pack([first, second, {"again": first}]), (Thing,))
    assert back[0].other is back[1]
    assert back[2]["again"] is back[0]


def test_missing_fields_get_defaults_and_unknown_ones_are_dropped() -> None:
    back = unpack(pack(Older()), (Thing,))
    assert (back.plain, back.other) == ("old", None)
    assert not hasattr(back, "forgotten")


def test_a_value_that_cannot_be_stored_is_named() -> None:
    thing = Thing()
    thing.plain = object()
    with pytest.raises(TypeError, match="object cannot be handed over"):
        pack(thing)


@pytest.mark.parametrize("kind", STATE_CLASSES)
def test_every_class_can_be_stored(kind: type[Serializable]) -> None:
    """Fails for a new attribute that is no plain data."""
    made = kind.empty()
    assert unpack(pack(made), STATE_CLASSES).state().keys() == made.state().keys()


def test_containers_round_trip() -> None:
    sandbox = Sandbox.empty()
    sandbox.pod, sandbox.leased = "p", True
    process = SpawnedProcess("p/c/1", "p", 7, 8, -1, {**blank_config(), "id": 9, "env": {"A": "b"}})
    process.output += b"said"
    forker = Forker.empty()
    first = forker.next_tag()
    found = unpack(pack([sandbox, process, forker]), STATE_CLASSES)
    assert found[0].state() == sandbox.state()
    assert found[1].describe() == process.describe()
    assert found[1].output == b"said"
    assert found[2].next_tag() == first + 1


def resolved(value: Any, known: list[Any]) -> Any:
    """A stored state with each reference replaced by what it refers to."""
    if isinstance(value, list):
        return [resolved(each, known) for each in value]
    if not isinstance(value, dict):
        return value
    if "same" in value:
        return known[value["same"]]
    made: dict[str, Any] = {}
    if value.keys() == {"kept", "state"}:
        known.append(made)
    made |= {name: resolved(each, known) for name, each in value.items()}
    return made


# With these, releases killed a container before the end of its grace period. They have defaults there.
RETIRED = {"_unstopped", "has_handled_stop"}


def is_covered(old: Any, new: Any) -> bool:
    """Whether the new state has every value of the old one, under the same names."""
    if isinstance(old, dict) and isinstance(new, dict):
        return all(name in new and is_covered(old[name], new[name]) for name in old.keys() - RETIRED)
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and all(map(is_covered, old, new))
    return bool(old == new)


def test_state_of_the_last_release_is_read_and_can_be_handed_back() -> None:
    """Class and attribute names of the released version hold in both directions: upgrade and rollback."""
    text = (RELEASED / LAST_RELEASE / "spawner.json").read_text()
    spawner = unpack(text, STATE_CLASSES)
    old, new = (resolved(json.loads(each), []) for each in (text, pack(spawner)))
    stored_processes = old["state"]["_processes"]["dict"]
    assert stored_processes
    for name, stored in stored_processes:
        process = spawner._supervisor.processes[name]
        fields = stored["state"]
        assert (process.id, process.pid, process.pause_pid) == (name, fields["pid"], fields["pause"])
        assert process.seccomp_filter == fields["filter"]["bytes"].encode("latin-1")
    assert is_covered(old, new)
