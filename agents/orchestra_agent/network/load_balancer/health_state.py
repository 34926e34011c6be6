"""The state that kube-proxy's health pages report.

`NodeNetwork` fills it in, and `node_health.py` turns it into the pages.
"""

from typing import NamedTuple


class ServiceHealth(NamedTuple):
    """How well a node serves Services."""

    # The wall time, in seconds, since which it does not serve them as it should; None while it does.
    failing_since: float | None
    # Whether the node is about to be deleted.
    is_leaving: bool
    # What serves them: "nftables" or "userspace".
    mode: str
    ip_versions: tuple[int, ...]

    @property
    def is_healthy(self) -> bool:
        """Whether the node serves Services as it should."""
        return self.failing_since is None
