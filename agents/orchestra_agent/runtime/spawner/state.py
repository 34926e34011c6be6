"""The spawner's state as text, for the next version of its code (see `reexec`).

Everything that must outlive the code is an attribute of a `Serializable` class and plain data: numbers, text,
bytes, collections, other Serializable objects. A descriptor is stored as its number. A new attribute needs a
default in `__init__`, because an older version does not send it.
"""

from __future__ import annotations

import json
from abc import ABC, abstractmethod

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, ClassVar, Self


class StatePart:
    """An object whose fields are part of the state.

    TRANSIENT: attributes that each version makes itself.
    STATE_FIELDS: for attributes that version 0.3.0 named otherwise, their names in the stored state.
    PARTS: attributes that are StateParts; their fields are stored among this object's own.
    """

    TRANSIENT: ClassVar[tuple[str, ...]] = ()
    STATE_FIELDS: ClassVar[dict[str, str]] = {}
    PARTS: ClassVar[tuple[str, ...]] = ()

    def state(self) -> dict[str, Any]:
        """The fields to store."""
        fields = {
            self.STATE_FIELDS.get(name, name): value
            for name, value in vars(self).items()
            if name not in self.TRANSIENT and name not in self.PARTS
        }
        for name in self.PARTS:
            fields |= getattr(self, name).state()
        return fields

    def load(self, state: dict[str, Any]) -> None:
        """Takes over the fields that this version knows."""
        for name in vars(self):
            field = self.STATE_FIELDS.get(name, name)
            if name in self.PARTS:
                getattr(self, name).load(state)
            elif field in state:
                setattr(self, name, state[field])


class Serializable(StatePart, ABC):
    """An object that the next version of the code gets as a whole. STATE_NAME: how 0.3.0 calls the class."""

    STATE_NAME: ClassVar[str] = ""

    @classmethod
    @abstractmethod
    def empty(cls) -> Self:
        """An object with every attribute at its default."""

    @classmethod
    def restored(cls, state: dict[str, Any]) -> Self:
        """An object with these fields."""
        made = cls.empty()
        made.load(state)
        return made


def pack(value: Any) -> str:
    """The state as JSON. Raises: TypeError for an attribute that is no plain data."""
    return json.dumps(_plain(value, {}))


def _plain(value: Any, known: dict[int, int]) -> Any:
    """Turns a value into plain data that can be written as text.

    `known` has the number of each object that was stored already, by id(), so that none is stored twice.
    """
    if value is None or isinstance(value, (bool, int, float, str)):
        return value
    if isinstance(value, list):
        return [_plain(each, known) for each in value]
    if isinstance(value, (tuple, set)):
        return {type(value).__name__: [_plain(each, known) for each in value]}
    if isinstance(value, (bytes, bytearray)):
        return {type(value).__name__: value.decode("latin-1")}
    if isinstance(value, dict):
        return {"dict": [[_plain(key, known), _plain(each, known)] for key, each in value.items()]}
    if isinstance(value, Serializable):
        if id(value) in known:
            return {"same": known[id(value)]}
        known[id(value)] = len(known)
        fields = {name: _plain(each, known) for name, each in value.state().items()}
        return {"kept": _name_of(type(value)), "state": fields}
    raise TypeError(f"{type(value).__name__} cannot be handed over to a newer spawner")


def _name_of(kind: type[Serializable]) -> str:
    return kind.STATE_NAME or kind.__name__


def unpack(text: str, kinds: tuple[type[Serializable], ...]) -> Any:
    """The value that `pack` stored. kinds: every class that may be in it. Raises: ValueError, KeyError."""
    return _value(json.loads(text), {_name_of(kind): kind for kind in kinds}, [])


def _value(plain: Any, kinds: dict[str, type[Serializable]], known: list[Any]) -> Any:
    if isinstance(plain, list):
        return [_value(each, kinds, known) for each in plain]
    if not isinstance(plain, dict):
        return plain
    if "same" in plain:
        return known[plain["same"]]
    if "kept" in plain:
        number = len(known)
        known.append(None)
        state = {name: _value(each, kinds, known) for name, each in plain["state"].items()}
        known[number] = kinds[plain["kept"]].restored(state)
        return known[number]
    ((kind, content),) = plain.items()
    if kind in ("bytes", "bytearray"):
        data = content.encode("latin-1")
        return bytearray(data) if kind == "bytearray" else data
    if kind == "dict":
        return {_value(key, kinds, known): _value(each, kinds, known) for key, each in content}
    found = [_value(each, kinds, known) for each in content]
    return set(found) if kind == "set" else tuple(found)
