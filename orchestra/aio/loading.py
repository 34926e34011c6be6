"""Imports large modules on first use, so that a master (a control-plane server) starts without them."""

import asyncio
import importlib
from types import ModuleType
from typing import Final

_loaded: Final[dict[str, ModuleType]] = {}


async def import_in_thread(name: str) -> ModuleType:
    """Imports a module in a thread, and returns it.

    The masters replicate their data with Raft, which runs on the event loop. An import that blocks the loop
    could delay the Raft leader's heartbeats until its followers elect another leader.
    """
    if name not in _loaded:
        _loaded[name] = await asyncio.to_thread(importlib.import_module, name)
    return _loaded[name]
