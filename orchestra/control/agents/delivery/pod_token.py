"""The ServiceAccount token that the leader sends to an agent together with a new pod."""

from collections.abc import Callable

from orchestra.pb import core

# Returns the token that goes with the order of a pod. It is empty if the agent is to ask, or needs none.
FirstToken = Callable[[core.Pod], bytes]


def no_token(pod: core.Pod) -> bytes:
    """The FirstToken of an agent that asks for all tokens."""
    return b""
