"""Imports large modules on first use, so that a master starts without them."""

import asyncio
import importlib
from typing import Any, Final

_loaded: Final[dict[str, Any]] = {}


async def import_in_thread(name: str) -> Any:
    """Imports a module in a thread, and returns it.

    On the event loop, the import would keep a leader silent for longer than its followers allow.
    """
    if name not in _loaded:
        _loaded[name] = await asyncio.to_thread(importlib.import_module, name)
    return _loaded[name]
