"""Closes the replication ports of mirrored volumes to everything but the other node."""

from collections.abc import Collection
from pathlib import Path


async def protect_links(data_dir: Path, links: Collection[tuple[str, str]]) -> None:
    """Replaces the rules. Each link has this node's and the other node's "ADDRESS:PORT"."""
