"""Creates the class of each protobuf message at its first use, instead of when its module is imported.

A class takes 2 KB. The node agent imports more than 400 messages, such as every kind of volume, and uses less
than half of them. It calls `defer_message_classes` at its start.

Each generated `_pb2` module ends by calling two functions of protobuf's `builder`, which fill the module's
globals. This module replaces both. If a field is read whose message has no class yet, protobuf's C extension
creates the class itself, and the name in the `_pb2` module later resolves to that same class. Such a class
does not know its module, so its messages cannot be pickled.
"""

from collections.abc import Mapping
from typing import Any

from google.protobuf import __version__ as protobuf_version
from google.protobuf.descriptor import Descriptor, FileDescriptor
from google.protobuf.internal import api_implementation, builder
from google.protobuf.message import Message

# `builder` is internal to protobuf, so it is replaced only in the major versions that have been tested.
_NEWEST_TESTED_VERSION = 7
_build_globals = builder.BuildTopDescriptorsAndMessages
# Protobuf does not keep the classes that it creates itself. Without this list, it would have to create them
# again after each garbage collection.
_classes: list[type[Message]] = []


class _FileWithMessages:
    """Stands for the descriptor of a .proto file, but lists only the given messages."""

    def __init__(self, file: FileDescriptor, messages: Mapping[str, Descriptor]) -> None:
        self._file = file
        self.message_types_by_name = messages

    def __getattr__(self, name: str) -> object:
        return getattr(self._file, name)


def defer_message_classes() -> None:
    """Defers the classes of all generated modules that are imported later.

    This affects the whole process, so only a program's entry point may call it.
    """
    # The pure Python implementation needs all classes and descriptors during the import.
    if api_implementation.Type() != "upb" or int(protobuf_version.partition(".")[0]) > _NEWEST_TESTED_VERSION:
        return
    # A Python function here would let another thread run, and create a second class for the same message.
    Message.__init_subclass__ = classmethod(_classes.append)  # type: ignore[method-assign,assignment]
    # This function only defines private names for the pure Python implementation.
    builder.BuildMessageAndEnumDescriptors = lambda file_des, module: None
    builder.BuildTopDescriptorsAndMessages = _build_globals_lazily  # type: ignore[assignment]


def _build_globals_lazily(file: FileDescriptor, module_name: str, module_globals: dict[str, Any]) -> None:
    """Defines a module's enums and extensions, and a `__getattr__` for its messages. Source: PEP 562."""

    def build(messages: Mapping[str, Descriptor]) -> None:
        _build_globals(_FileWithMessages(file, messages), module_name, module_globals)  # type: ignore[arg-type]

    def list_names() -> list[str]:
        return list({*module_globals, *file.message_types_by_name})

    def find_attribute(name: str) -> object:
        # `import *` asks for this name.
        if name == "__all__":
            return [each for each in list_names() if not each.startswith("_")]
        if name not in file.message_types_by_name:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        build({name: file.message_types_by_name[name]})
        return module_globals[name]

    build({})
    module_globals.update(__getattr__=find_attribute, __dir__=list_names)
