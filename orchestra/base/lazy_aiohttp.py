"""Lets a master import aiohttp's server without aiohttp's client.

The package's `__init__.py` imports the client, which loads all of the machine's CA certificates. That is
almost half of the time of a master's first HTTP/1 request, and most masters never use the client.
"""

import re
import sys
import threading
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from pathlib import Path

_PACKAGE = "aiohttp"


def defer_aiohttp_client() -> None:
    """Makes `aiohttp/__init__.py` run only when one of its names, such as `ClientSession`, is first used.

    Submodules, such as `aiohttp.web`, can be imported without it.
    """
    if _PACKAGE in sys.modules:
        return
    spec = find_spec(_PACKAGE)
    if spec is None or spec.loader is None or spec.origin is None:
        return
    # This is the only name that the server's modules take from `__init__.py`.
    version = re.match(rb'__version__ = "(.+)"', Path(spec.origin).read_bytes())
    if version is None:
        return
    loader = spec.loader
    package = module_from_spec(spec)
    # Masters import in threads. A second thread must wait until `__init__.py` has run to its end.
    lock = threading.RLock()
    has_begun = False

    def find_attribute(name: str) -> object:
        """Is the package's `__getattr__`, which Python calls for names that the package does not have yet."""
        nonlocal has_begun
        submodule = f"{_PACKAGE}.{name}"
        if name.isidentifier() and find_spec(submodule) is not None:
            return import_module(submodule)
        with lock:
            if not has_begun:
                has_begun = True
                loader.exec_module(package)
        if name not in vars(package):
            raise AttributeError(f"module {_PACKAGE!r} has no attribute {name!r}")
        return vars(package)[name]

    vars(package).update(__version__=version[1].decode(), __getattr__=find_attribute)
    sys.modules.setdefault(_PACKAGE, package)
