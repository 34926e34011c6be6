"""Loads the modules that need aiohttp."""

import asyncio
import importlib
from typing import Any, Final

_loaded: Final[dict[str, Any]] = {}


async def load(name: str) -> Any:
    """A module of this package. A thread imports it: that takes longer than a leader may be silent."""
    if name not in _loaded:
        _loaded[name] = await asyncio.to_thread(importlib.import_module, f"{__package__}.{name}")
    return _loaded[name]
