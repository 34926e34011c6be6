"""Keeps protobuf from loading its implementation in Python while it uses the one in C."""

import sys
from importlib.util import LazyLoader, find_spec, module_from_spec

_PACKAGE = "google.protobuf.internal"
_MODULE = "python_message"


def defer_python_messages() -> None:
    """Makes the import of that implementation wait for its first use, which usually never comes.

    It takes 0.8 MB, and a tenth of a short command's time. Only a program's entry point may call this.
    """
    name = f"{_PACKAGE}.{_MODULE}"
    if name in sys.modules or (spec := find_spec(name)) is None or spec.loader is None:
        return
    spec.loader = LazyLoader(spec.loader)
    module = sys.modules[name] = module_from_spec(spec)
    spec.loader.exec_module(module)
    setattr(sys.modules[_PACKAGE], _MODULE, module)
