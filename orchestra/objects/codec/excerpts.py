"""Reduces an encoded protobuf message to a few of its fields, without decoding the others.

The result, an excerpt, is a valid encoding of the same message type, and is much cheaper to decode. The work
is done in protobuf's C code: it parses the bytes as a generated message type that has only the wanted fields,
and discards the unknown rest.
"""

from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

# The names of the fields that lead from a message to one of its parts.
Path = tuple[str, ...]


def _add_excerpt_type(message: Any, paths: Collection[Path], file: FileDescriptorProto) -> str:
    """Adds to `file` a message type with only these paths of the descriptor `message`. Returns its name."""
    name = f"Part{len(file.message_type)}"
    described = file.message_type.add(name=name)
    for first in sorted({path[0] for path in paths}):
        field = message.fields_by_name[first]
        subpaths = [path[1:] for path in paths if path[0] == first]
        new_field = described.field.add(name=first, number=field.number, type=field.type)
        # A singular field may occur several times in an encoding. Declaring it as repeated copies all
        # occurrences, so that the excerpt decodes to the same value of this field as the original does.
        new_field.label = FieldDescriptorProto.LABEL_REPEATED
        if field.enum_type is not None:
            new_field.type = FieldDescriptorProto.TYPE_INT32
        elif field.message_type is not None and all(subpaths):
            new_field.type_name = _add_excerpt_type(field.message_type, subpaths, file)
        elif field.message_type is not None:
            # One of the paths ends here, so the whole sub-message is wanted, and need not be parsed.
            new_field.type = FieldDescriptorProto.TYPE_BYTES
    return name


@lru_cache(32)
def excerpter(message_type: Any, paths: frozenset[Path]) -> Callable[[bytes], bytes]:
    """Returns a function that keeps only these fields of an encoded message, or raises DecodeError."""
    file = FileDescriptorProto(name="excerpt")
    pool = descriptor_pool.DescriptorPool()
    name = _add_excerpt_type(message_type.DESCRIPTOR, paths, file)
    pool.Add(file)
    read = message_factory.GetMessageClass(pool.FindMessageTypeByName(name)).FromString

    def cut(encoded: bytes) -> bytes:
        excerpt = read(encoded)
        excerpt.DiscardUnknownFields()
        encoded_excerpt: bytes = excerpt.SerializeToString()
        return encoded_excerpt

    return cut
