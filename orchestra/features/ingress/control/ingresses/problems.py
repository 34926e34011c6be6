"""What is wrong with an Ingress: the translation finds it, and the status reconciler reports it."""

from collections.abc import Callable
from typing import NamedTuple


class Problem(NamedTuple):
    """The reason and the message of a warning Event."""

    reason: str
    message: str


# Records a problem, given its reason and its message.
Warn = Callable[[str, str], None]
