"""Runs a validation on the event loop, and aborts it early if it is so expensive that it needs a thread.

Most validations take microseconds, less than a handover to a thread. But a few take seconds: those against a
custom resource's schema, and those that compile CEL expressions. So the code that writes API objects to the
store first calls `run_inline`. While IS_INLINE is true, the schema validator and the CEL compiler each count
their steps, and raise TooSlowForInline at a limit that corresponds to some tens of milliseconds. The caller
then repeats the validation in a thread.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar

T = TypeVar("T")

# True during a call of `run_inline`.
IS_INLINE: Final = ContextVar("is_inline", default=False)


class TooSlowForInline(Exception):
    """A validation inside `run_inline` has taken too many steps. It has changed nothing."""


def run_inline(validate: Callable[..., T], *arguments: object) -> T:
    """Calls `validate` with IS_INLINE set to true. Raises: TooSlowForInline."""
    token = IS_INLINE.set(True)
    try:
        return validate(*arguments)
    finally:
        IS_INLINE.reset(token)
