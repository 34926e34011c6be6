"""Tracks the ServiceAccount tokens of all pods on a node.

`pod_tokens.py` fetches and writes those of one pod.
"""

from typing import Final, Protocol

from orchestra_agent.masters.identity.node_identity import NodeIdentity

# The most tokens that wait for their pods' workers. A pod whose token was dropped asks for one.
_OFFERED_MAX: Final = 256


class RenewableTokens(Protocol):
    """The tokens of one pod, as `PodTokens` keeps them."""

    async def refresh(self) -> None:
        """Fetches all tokens of the pod, unless they are current."""
        ...

    def stop(self) -> None:
        """Stops renewing the tokens."""
        ...


class NodeTokens:
    """The tokens of all pods of the node. identity: None for a node that has no masters, as in tests."""

    def __init__(self, identity: NodeIdentity | None = None) -> None:
        self.identity = identity
        self.pods: set[RenewableTokens] = set()
        # By the pod's uid: the token that came with its order, and the node's state at that time.
        self._offered: dict[str, tuple[bytes, object]] = {}

    def offer(self, uid: str, token: str) -> None:
        """Keeps the token that has come with the order of a new pod, which saves the pod a call."""
        if self.identity is not None:
            self._offered[uid] = token.encode(), self.identity.state
            if len(self._offered) > _OFFERED_MAX:
                del self._offered[next(iter(self._offered))]

    def take_offered(self, uid: str, state: object) -> bytes:
        """Returns a pod's offered token once, unless the node's authorities or masters have changed since."""
        token, offered_in = self._offered.pop(uid, (b"", None))
        return token if offered_in == state else b""

    async def renew(self) -> None:
        """Renews tokens that are missing, due, or from before the node's authorities or masters changed."""
        for tokens in tuple(self.pods):
            await tokens.refresh()

    def close(self) -> None:
        """The agent ends."""
        for tokens in tuple(self.pods):
            tokens.stop()
