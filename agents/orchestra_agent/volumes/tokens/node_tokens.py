"""Tracks the ServiceAccount tokens of all pods on a node, so that they can be renewed or stopped together.

To save a request, the master may send a pod's automounted token along with the new pod. This module keeps
each such *offered* token until the pod's worker takes it.
"""

from typing import Final, Protocol

from orchestra_agent.masters.identity.node_identity import NodeIdentity

# The most offered tokens to keep. The oldest is dropped first, and its pod then requests a token itself.
_OFFERED_MAX: Final = 256


class RenewableTokens(Protocol):
    """The tokens of one pod."""

    async def refresh(self) -> None:
        """Fetches all tokens of the pod, unless they are current."""
        ...

    def stop(self) -> None:
        """Stops renewing the tokens."""
        ...


class NodeTokens:
    """The tokens of all pods of the node.

    `identity` has the node's credentials, or is None if the agent runs without a control plane, as in tests.
    `identity.epoch` changes with the cluster's CA certificates, the masters' addresses, and each jump of
    their clock. After such a change every pod's tokens are fetched again, which also rewrites the files
    beside the automounted token that hold these certificates and addresses.
    """

    def __init__(self, identity: NodeIdentity | None = None) -> None:
        self.identity = identity
        # Each PodTokens adds itself to this set when it starts renewing, and removes itself when it stops.
        self.pods: set[RenewableTokens] = set()
        # By the pod's uid: its offered token, and `identity.epoch` when the token arrived.
        self._offered: dict[str, tuple[bytes, object]] = {}

    def offer(self, uid: str, token: str) -> None:
        """Keeps the token that the master has sent along with a new pod."""
        if self.identity is not None:
            self._offered[uid] = token.encode(), self.identity.epoch
            if len(self._offered) > _OFFERED_MAX:
                del self._offered[next(iter(self._offered))]

    def take_offered(self, uid: str, epoch: object) -> bytes:
        """Removes and returns a pod's offered token, or b"" if there is none.

        `epoch` is the current `identity.epoch`. A token that arrived in a different epoch is discarded.
        """
        token, offered_in = self._offered.pop(uid, (b"", None))
        return token if offered_in == epoch else b""

    async def renew(self) -> None:
        """Renews the tokens that are missing or due, or that predate a change of `identity.epoch`."""
        for tokens in tuple(self.pods):
            await tokens.refresh()

    def close(self) -> None:
        """Stops all renewals, because the agent is shutting down."""
        for tokens in tuple(self.pods):
            tokens.stop()
