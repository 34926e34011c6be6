"""Kinds that are defined while the process runs, and that a Registry can add and remove.

Such a kind has no generated code and no number in the gRPC API. Its objects have metadata, and any JSON
object as spec and as status. Their class is made here from the kind's names, so that the codec, the store and
the controllers treat them like all others.
"""

import re
from functools import cached_property
from typing import Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import Message

from orchestra.base.errors import BadRequest, TooManyRequests
from orchestra.objects.kinds import REGISTRY, Kind, register_message
from orchestra.pb import meta

# Protobuf cannot forget a class, so each different kind costs the process a few kilobytes for good.
DEFINED_MAX: Final = 10_000

_LABEL: Final = "[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_FIELDS: Final = (("metadata", "ObjectMeta"), ("spec", "RawExtension"), ("status", "RawExtension"))


class AddedKind(Kind):
    """A kind of `added_kind`. Its keys have its group: `/registry/example.com/widgets/default/a`."""

    is_built_in = False

    @cached_property
    def prefix(self) -> str:
        return f"{REGISTRY}{self.group}/{self.plural}/"

    @cached_property
    def message(self) -> type[Message]:
        package = f"orchestra.added.k{id(self)}"
        file = descriptor_pb2.FileDescriptorProto(
            name=f"{package}.proto", package=package, dependency=[meta.ObjectMeta.DESCRIPTOR.file.name]
        )
        shape = file.message_type.add(name=self.kind.replace("-", "_"))
        for number, (name, of) in enumerate(_FIELDS, 1):
            field = shape.field.add(name=name, number=number, type_name=f".orchestra.meta.v1.{of}")
            field.label, field.type = field.LABEL_OPTIONAL, field.TYPE_MESSAGE
        added = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
        made: type[Message] = message_factory.GetMessageClass(added.message_types_by_name[shape.name])
        register_message(made, self)
        return made


_defined: dict[tuple[str, str, str, bool], Kind] = {}


def added_kind(api_version: str, kind: str, plural: str, *, namespaced: bool = True) -> Kind:
    """The kind with these names, whose objects are stored in this version. Equal names yield the same kind.

    Raises: BadRequest for names that a kind cannot have; TooManyRequests after DEFINED_MAX different kinds.
    """
    names = api_version, kind, plural, namespaced
    if names not in _defined:
        # The dot keeps the keys of a group apart from those of the built-in kinds, which begin with a plural.
        if not re.fullmatch(rf"({_LABEL}\.)+{_LABEL}/{_LABEL}", api_version):
            raise BadRequest(f'"{api_version[:320]}" is no domain with a version, such as example.com/v1')
        if not re.fullmatch("[A-Za-z][-A-Za-z0-9]{0,62}", kind) or not re.fullmatch(_LABEL, plural):
            raise BadRequest(f'"{kind[:64]}" and "{plural[:64]}" are no names like Widget and widgets')
        if len(_defined) >= DEFINED_MAX:
            raise TooManyRequests(f"this master has seen {DEFINED_MAX} added kinds: restart it to add more")
        _defined[names] = AddedKind(0, kind, plural, api_version, namespaced=namespaced)
    return _defined[names]
