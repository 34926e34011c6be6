"""Frees the docstrings of loaded modules, and the annotations of Orchestra's functions, to save memory.

The node agent calls `drop_docstrings` at its start, which saves it 1.3 MB. Python's option -OO would also
remove docstrings, but it removes assertions too, and the standard library comes with no bytecode for it.
"""

import sys
from importlib.machinery import SourceFileLoader
from types import FunctionType, ModuleType

# Of the modules that are imported later, only these are stripped. Some libraries, such as `email`, build
# docstrings from those of their other modules. For the same reason a docstring becomes "" and not None.
_LATER_PACKAGES = (
    *("orchestra", "dnslib", "google.protobuf", "uvloop"),
    *("concurrent", "ctypes", "glob", "hashlib", "json", "queue", "random", "shlex"),
    *("base64", "encodings", "ipaddress", "pathlib", "selectors", "socket", "ssl", "subprocess"),
)
# Removing a shorter docstring is not worth its time.
_LENGTH_MIN = 30
# The bit Py_TPFLAGS_IMMUTABLETYPE of `type.__flags__`, which classes that are written in C have.
_IMMUTABLE_CLASS = 1 << 8
# The bit CO_NESTED of a code object's `co_flags`.
_NESTED_FUNCTION = 1 << 4


def drop_docstrings() -> None:
    """Strips the modules that are loaded, and further modules as soon as they have been imported.

    Later imports then reuse the freed memory. Stripping an idle program would save nothing, because the freed
    blocks are too small to return to the system. This affects the whole process, so only a program's entry
    point may call it.
    """
    execute = SourceFileLoader.exec_module

    def execute_and_strip(loader: SourceFileLoader, module: ModuleType) -> None:
        execute(loader, module)
        if module.__name__.startswith(_LATER_PACKAGES):
            _strip_module(module)

    SourceFileLoader.exec_module = execute_and_strip  # type: ignore[method-assign,assignment]
    for module in list(sys.modules.values()):
        _strip_module(module)


def _strip_module(module: object) -> None:
    """Strips the functions and classes that a module defines, but not the ones that it imports."""
    # A module of importlib's LazyLoader has another type, and any access would load it.
    if type(module) is not ModuleType:
        return
    module.__doc__ = ""
    name = module.__name__
    # Libraries may read their annotations at run time.
    drops_annotations = name.startswith("orchestra")
    for member in list(vars(module).values()):
        if type(member) is FunctionType:
            if member.__module__ == name:
                _strip_function(member, drops_annotations)
        elif issubclass(type(member), type) and vars(member).get("__module__") == name:
            _strip_class(member, drops_annotations)


def _strip_class(cls: type, drops_annotations: bool) -> None:
    members = vars(cls)
    # A class's `__doc__` may also be a slot or a property for its instances.
    docstring = members.get("__doc__")
    if type(docstring) is str and len(docstring) >= _LENGTH_MIN and not cls.__flags__ & _IMMUTABLE_CLASS:
        cls.__doc__ = ""
    for member in list(members.values()):
        kind = type(member)
        if kind is FunctionType:
            _strip_function(member, drops_annotations)
        elif kind is property or kind is classmethod or kind is staticmethod:
            member.__doc__ = ""
            function = member.fget if kind is property else member.__func__
            if type(function) is FunctionType:
                _strip_function(function, drops_annotations)


def _strip_function(function: FunctionType, drops_annotations: bool) -> None:
    if drops_annotations:
        del function.__annotations__
    docstring = function.__doc__
    if type(docstring) is str and len(docstring) >= _LENGTH_MIN:
        function.__doc__ = ""
        # The code holds the docstring too, as its first constant.
        constants = function.__code__.co_consts
        # Nested functions, such as the methods of named tuples, share their code. Copies would waste memory.
        is_nested = function.__code__.co_flags & _NESTED_FUNCTION
        if constants and constants[0] is docstring and not is_nested:
            function.__code__ = function.__code__.replace(co_consts=("", *constants[1:]))
