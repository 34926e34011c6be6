"""Cuts an encoded object down to a few fields, without decoding the others.

Protobuf does that without any Python code, by reading the object as a message type with only those fields.
"""

from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

# The names of the fields that lead from a message to one of its parts.
Path = tuple[str, ...]


def _describe(message: Any, paths: Collection[Path], file: FileDescriptorProto) -> str:
    """Adds the excerpt of a message type to a file, and returns its name."""
    name = f"Part{len(file.message_type)}"
    described = file.message_type.add(name=name)
    for first in sorted({path[0] for path in paths}):
        field = message.fields_by_name[first]
        rests = [path[1:] for path in paths if path[0] == first]
        own = described.field.add(name=first, number=field.number, type=field.type)
        # A repeated field keeps whatever it is given, also the one value of a singular field.
        own.label = FieldDescriptorProto.LABEL_REPEATED
        if field.enum_type is not None:
            own.type = FieldDescriptorProto.TYPE_INT32
        elif field.message_type is not None and all(rests):
            own.type_name = _describe(field.message_type, rests, file)
        elif field.message_type is not None:
            own.type = FieldDescriptorProto.TYPE_BYTES
    return name


@lru_cache(32)
def excerpter(message_type: Any, paths: frozenset[Path]) -> Callable[[bytes], bytes]:
    """Returns a function that leaves only these fields of an encoded message. It raises DecodeError."""
    file = FileDescriptorProto(name="excerpt")
    pool = descriptor_pool.DescriptorPool()
    name = _describe(message_type.DESCRIPTOR, paths, file)
    pool.Add(file)
    read = message_factory.GetMessageClass(pool.FindMessageTypeByName(name)).FromString

    def cut(encoded: bytes) -> bytes:
        excerpt = read(encoded)
        excerpt.DiscardUnknownFields()
        rest: bytes = excerpt.SerializeToString()
        return rest

    return cut
