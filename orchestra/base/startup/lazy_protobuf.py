"""Keeps protobuf from loading its pure Python implementation, which its C extension makes unnecessary."""

import sys
from importlib.util import LazyLoader, find_spec, module_from_spec

# The generated modules import these, but only the pure Python implementation uses them.
_MODULES = ("google.protobuf.internal.python_message", "google.protobuf.descriptor_database")


def defer_python_messages() -> None:
    """Defers the import of the pure Python implementation until its first use, which usually never comes.

    The import costs 1 MB of memory, and about 10 % of the run time of a quick CLI command. This function
    changes `sys.modules` for the whole process, so call it only from a program's entry point.
    """
    for name in _MODULES:
        spec = None if name in sys.modules else find_spec(name)
        if spec is None or spec.loader is None:
            continue
        spec.loader = LazyLoader(spec.loader)
        module = sys.modules[name] = module_from_spec(spec)
        spec.loader.exec_module(module)
        package, _, stem = name.rpartition(".")
        setattr(sys.modules[package], stem, module)
