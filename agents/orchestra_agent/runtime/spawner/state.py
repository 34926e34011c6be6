"""Serializes the spawner's state, so that another version of its code can take over.

Everything that must survive an upgrade is an attribute of a `Serializable` class, and is plain data: numbers,
text, bytes, collections, or other Serializable objects. A file descriptor is stored as its number. A "field"
is an attribute in its stored form. A new attribute needs a default in `__init__`, because an older version
does not send it. A renamed attribute needs an entry in STATE_FIELDS, and a renamed class needs STATE_NAME.
"""

# The state is JSON. Numbers, text and lists stand for themselves. Everything else is one of these objects:
#
#     {"tuple": [...]}, {"set": [...]}, {"dict": [[key, value], ...]}
#     {"bytes": text}, {"bytearray": text}             decoded as Latin-1
#     {"kept": class name, "state": {field: value}}    a Serializable
#     {"same": n}                                      a reference to the nth "kept" object, counting from 0

from __future__ import annotations

import json
from abc import ABC, abstractmethod

# This replaces `typing.TYPE_CHECKING`, because importing `typing` would cost the spawner memory.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, ClassVar, Self


class StatePart:
    """An object with attributes to store. Unless it is a Serializable, its owner lists it in PARTS."""

    # Attributes that are not stored, because each version creates them itself.
    TRANSIENT: ClassVar[tuple[str, ...]] = ()
    # Maps a renamed attribute to its old name. All versions store it under the old name, to stay compatible.
    STATE_FIELDS: ClassVar[dict[str, str]] = {}
    # Attributes that are StateParts themselves. Their fields are merged into this object's, without nesting.
    PARTS: ClassVar[tuple[str, ...]] = ()

    def state(self) -> dict[str, object]:
        """Returns the fields to store, by their stored names."""
        fields = {
            self.STATE_FIELDS.get(name, name): value
            for name, value in vars(self).items()
            if name not in self.TRANSIENT and name not in self.PARTS
        }
        for name in self.PARTS:
            fields |= getattr(self, name).state()
        return fields

    def load(self, state: dict[str, object]) -> None:
        """Sets the attributes that the stored state has a field for, and ignores its other fields."""
        for name in vars(self):
            field = self.STATE_FIELDS.get(name, name)
            if name in self.PARTS:
                getattr(self, name).load(state)
            elif field in state:
                setattr(self, name, state[field])


class Serializable(StatePart, ABC):
    """An object that is stored as a whole, with the name of its class."""

    # The old name of a renamed class. All versions store it under the old name, to stay compatible.
    STATE_NAME: ClassVar[str] = ""

    @classmethod
    @abstractmethod
    def empty(cls) -> Self:
        """Returns an object with every attribute at its default."""

    @classmethod
    def restored(cls, state: dict[str, object]) -> Self:
        """Returns an object with these stored fields."""
        instance = cls.empty()
        instance.load(state)
        return instance


def pack(value: object) -> str:
    """Returns the state as JSON. Raises: TypeError for an attribute that is not plain data."""
    return json.dumps(_encode(value, {}))


def _encode(value: object, seen: dict[int, int]) -> object:
    """Converts a value to what JSON can represent.

    `seen` has the number of each object that was stored already, by id(), so that none is stored twice.
    """
    if value is None or isinstance(value, (bool, int, float, str)):
        return value
    if isinstance(value, list):
        return [_encode(each, seen) for each in value]
    if isinstance(value, (tuple, set)):
        return {type(value).__name__: [_encode(each, seen) for each in value]}
    if isinstance(value, (bytes, bytearray)):
        return {type(value).__name__: value.decode("latin-1")}
    if isinstance(value, dict):
        return {"dict": [[_encode(key, seen), _encode(each, seen)] for key, each in value.items()]}
    if isinstance(value, Serializable):
        if id(value) in seen:
            return {"same": seen[id(value)]}
        seen[id(value)] = len(seen)
        fields = {name: _encode(each, seen) for name, each in value.state().items()}
        return {"kept": _name_of(type(value)), "state": fields}
    raise TypeError(f"{type(value).__name__} cannot be handed over to a newer spawner")


def _name_of(cls: type[Serializable]) -> str:
    return cls.STATE_NAME or cls.__name__


def unpack(text: str, classes: tuple[type[Serializable], ...]) -> Any:
    """Reverses `pack`, for a value that may contain these classes. Raises: ValueError, KeyError."""
    return _decode(json.loads(text), {_name_of(cls): cls for cls in classes}, [])


def _decode(plain: Any, classes: dict[str, type[Serializable]], seen: list[Any]) -> Any:
    """Reverses `_encode`. `seen` has the objects that were decoded so far, in order."""
    if isinstance(plain, list):
        return [_decode(each, classes, seen) for each in plain]
    if not isinstance(plain, dict):
        return plain
    if "same" in plain:
        return seen[plain["same"]]
    if "kept" in plain:
        number = len(seen)
        seen.append(None)
        state = {name: _decode(each, classes, seen) for name, each in plain["state"].items()}
        seen[number] = classes[plain["kept"]].restored(state)
        return seen[number]
    ((kind, content),) = plain.items()
    if kind in ("bytes", "bytearray"):
        data = content.encode("latin-1")
        return bytearray(data) if kind == "bytearray" else data
    if kind == "dict":
        return {_decode(key, classes, seen): _decode(each, classes, seen) for key, each in content}
    items = [_decode(each, classes, seen) for each in content]
    return set(items) if kind == "set" else tuple(items)
