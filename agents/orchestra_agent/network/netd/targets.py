"""The objects that an agent and its netd offer each other, by name."""

from collections.abc import Callable
from functools import partial
from typing import Final

# netd's `NetdServer`, and the agent's logger.
SERVER: Final = "server"
LOG: Final = "log"


class Stub:
    """Stands for a target of the other process. A method's name and arguments go to `send`."""

    def __init__(self, send: Callable[..., object], target: str) -> None:
        self._send = send
        self._target = target

    def __getattr__(self, method: str) -> Callable[..., object]:
        return partial(self._send, self._target, method)
