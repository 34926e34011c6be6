"""Immutable dataclasses for hot paths."""

from dataclasses import dataclass
from typing import TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def fast_frozen(cls: type[T]) -> type[T]:
    """Like `dataclass(frozen=True, slots=True)`, but only the type checker rejects assignments.

    `frozen=True` makes creating an instance five times slower.
    """
    return dataclass(slots=True, unsafe_hash=True)(cls)
