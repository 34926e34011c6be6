"""Imports large modules without blocking the event loop."""

import asyncio
import importlib
from typing import Final

# `sys.modules` cannot serve for this: it also has the modules that a thread is still importing.
_loaded: Final[set[str]] = set()


async def import_in_thread(name: str) -> None:
    """Loads a module, so that the import statement that must follow does not block.

    A blocked loop could delay the Raft leader's heartbeats until its followers elect another leader.
    """
    if name not in _loaded:
        await asyncio.to_thread(importlib.import_module, name)
        _loaded.add(name)
