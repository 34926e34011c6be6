"""Keeps protobuf from loading its pure Python implementation, which its C extension makes unnecessary."""

import sys
from importlib.util import LazyLoader, find_spec, module_from_spec

_PACKAGE = "google.protobuf.internal"
_MODULE = "python_message"


def defer_python_messages() -> None:
    """Defers the import of the pure Python implementation until its first use, which usually never comes.

    The import costs 0.8 MB of memory, and about 10 % of the run time of a quick CLI command. This function
    changes `sys.modules` for the whole process, so call it only from a program's entry point.
    """
    name = f"{_PACKAGE}.{_MODULE}"
    spec = None if name in sys.modules else find_spec(name)
    if spec is None or spec.loader is None:
        return
    spec.loader = LazyLoader(spec.loader)
    module = sys.modules[name] = module_from_spec(spec)
    spec.loader.exec_module(module)
    setattr(sys.modules[_PACKAGE], _MODULE, module)
