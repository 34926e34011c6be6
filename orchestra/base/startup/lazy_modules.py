"""Defers modules that libraries import but that our programs rarely use, until one of their names is needed.

`importlib.util.LazyLoader` cannot do this: a later `import name` statement already triggers its loading.

The programs are the command-line client, the master (the control plane), and the agent on each node.
"""

import re
import sys
from _thread import RLock
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, module_from_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ast import AST, NodeVisitor

# An agent's modules import these, mostly through asyncio and protobuf, but use them late or never.
_STANDARD_MODULES = (
    *("ast", "calendar", "hashlib", "locale", "ntpath", "shlex", "stringprep", "textwrap", "tokenize"),
    # Later versions have more flags than `_CODE_FLAGS`.
    *(("dis",) if sys.version_info < (3, 14) else ()),
)
# The names of a code object's flags, from the lowest bit on. Source: the documentation of `inspect`.
_CODE_FLAGS = (
    *("OPTIMIZED", "NEWLOCALS", "VARARGS", "VARKEYWORDS", "NESTED"),
    *("GENERATOR", "NOFREE", "COROUTINE", "ITERABLE_COROUTINE", "ASYNC_GENERATOR"),
)
# The modules of asyncio's own event loop, each with the names that the package `asyncio` exports from it. The
# deprecated child watchers are left out, because uvloop would ask for one while it is imported.
_EVENT_LOOP_MODULES = {
    "base_events": ("BaseEventLoop", "Server"),
    "sslproto": (),
    "unix_events": ("DefaultEventLoopPolicy", "EventLoop", "SelectorEventLoop"),
}


class _NodeVisitor:
    """Stands for `ast.NodeVisitor` until `ast` is loaded, because `inspect` defines a subclass of it."""

    def visit(self, node: "AST") -> object:
        return _loaded_node_visitor().visit(self, node)  # type: ignore[arg-type]

    def generic_visit(self, node: "AST") -> object:
        return _loaded_node_visitor().generic_visit(self, node)  # type: ignore[arg-type]


def _loaded_node_visitor() -> "type[NodeVisitor]":
    # Importing any other name runs the module's code, which replaces `_NodeVisitor` with the real class.
    from ast import AST, NodeVisitor  # noqa: F401

    return NodeVisitor


# The attributes that `inspect` reads while it is imported.
_PRESET_ATTRIBUTES: dict[str, Mapping[str, object]] = {
    "ast": {"NodeVisitor": _NodeVisitor},
    "dis": {"COMPILER_FLAG_NAMES": {1 << bit: name for bit, name in enumerate(_CODE_FLAGS)}},
}


def defer_standard_modules() -> None:
    """Defers `_STANDARD_MODULES`, which shortens an agent's startup time and saves it memory.

    This affects the whole process, so only a program's entry point may call it.
    """
    for name in _STANDARD_MODULES:
        spec = None if name in sys.modules else find_spec(name)
        if spec is not None:
            _defer(spec, _PRESET_ATTRIBUTES.get(name, {}))


def import_asyncio_for_uvloop() -> None:
    """Imports asyncio, but defers its own event loop, which takes 0.7 MB and which uvloop replaces.

    It does nothing if asyncio is loaded already. Only the entry point of a program for Unix may call it.
    """
    # Later versions may export other names than those in `_EVENT_LOOP_MODULES`.
    if "asyncio" in sys.modules or sys.version_info >= (3, 15):
        return
    spec = find_spec("asyncio")
    if spec is None or spec.loader is None:
        return
    package = sys.modules["asyncio"] = module_from_spec(spec)
    for stem in _EVENT_LOOP_MODULES:
        module_spec = find_spec(f"asyncio.{stem}")
        if module_spec is not None:
            # With an empty `__all__`, the package's `import *` does not load the module.
            _defer(module_spec, {"__all__": ()})
            setattr(package, stem, sys.modules[module_spec.name])
    spec.loader.exec_module(package)
    # From Python 3.14 on, asyncio has a `__getattr__` for its deprecated names.
    find_deprecated = vars(package).get("__getattr__")

    def find_attribute(name: str) -> object:
        if find_deprecated is not None:
            with suppress(AttributeError):
                return find_deprecated(name)
        for stem, names in _EVENT_LOOP_MODULES.items():
            if name in names:
                return getattr(vars(package)[stem], name)
        raise AttributeError(f"module 'asyncio' has no attribute {name!r}")

    vars(package)["__getattr__"] = find_attribute


def defer_aiohttp_client() -> None:
    """Lets a master import aiohttp's server without running `aiohttp/__init__.py`.

    That file imports aiohttp's client, which most masters never use, and which loads all of the machine's CA
    certificates. A master imports aiohttp during its first HTTP/1 request. Skipping the client makes that
    request almost twice as fast.
    """
    spec = None if "aiohttp" in sys.modules else find_spec("aiohttp")
    if spec is None or spec.origin is None:
        return
    # `__version__` is the only name that the server's modules take from `__init__.py`.
    with open(spec.origin, "rb") as file:
        version = re.match(rb'__version__ = "(.+)"', file.readline())
    if version is not None:
        _defer(spec, {"__version__": version[1].decode()})


def _defer(spec: ModuleSpec, preset_attributes: Mapping[str, object]) -> None:
    """Puts a placeholder into `sys.modules`, which has only the attributes in `preset_attributes`.

    The module's code runs at the first access to any other attribute, except to a submodule of a package.
    """
    loader = spec.loader
    if loader is None:
        return
    module = module_from_spec(spec)
    is_package = spec.submodule_search_locations is not None
    # A master imports some modules in worker threads, so two threads may use this one at once. The second
    # must wait until the module's code has run to its end. The lock is from `_thread`, because importing
    # `threading` would slow down the start of the command-line client.
    lock = RLock()
    is_loading_or_loaded = False

    def find_attribute(name: str) -> object:
        """Serves as the module's `__getattr__`. Source: PEP 562."""
        nonlocal is_loading_or_loaded
        # Every `from module import ...` asks for this name. A package has it already.
        if name == "__path__":
            raise AttributeError(f"module {spec.name!r} has no attribute {name!r}")
        submodule = f"{spec.name}.{name}"
        if is_package and name.isidentifier() and find_spec(submodule) is not None:
            return import_module(submodule)
        with lock:
            if not is_loading_or_loaded:
                is_loading_or_loaded = True
                try:
                    loader.exec_module(module)
                except BaseException:
                    # The cause may be temporary, such as a lack of file descriptors, so the next use retries.
                    is_loading_or_loaded = False
                    raise
        if name in vars(module):
            return vars(module)[name]
        # The module's code may have defined a `__getattr__` of its own.
        if vars(module)["__getattr__"] is not find_attribute:
            return getattr(module, name)
        raise AttributeError(f"module {spec.name!r} has no attribute {name!r}")

    vars(module).update(preset_attributes, __getattr__=find_attribute)
    sys.modules.setdefault(spec.name, module)
