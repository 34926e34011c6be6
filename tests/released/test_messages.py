"""The last release's API is part of today's, and so is every message that any release may have stored."""

import importlib
import pkgutil
from collections.abc import Iterable, Iterator
from pathlib import Path

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    FileDescriptorSet,
)

import orchestra.pb
from tests.released.versions import LAST_RELEASE, RELEASED

# What the last release has used only with its predecessors.
REMOVED = {"/orchestra.agent.v1.Agents/Vouch", ".orchestra.access.v1.Revocation.older_masters"}


def today() -> Iterator[FileDescriptorProto]:
    """The descriptors of the generated modules."""
    for module in pkgutil.iter_modules(orchestra.pb.__path__):
        if module.name.endswith("_pb2"):
            described = FileDescriptorProto()
            importlib.import_module(f"orchestra.pb.{module.name}").DESCRIPTOR.CopyToProto(described)
            yield described


def facts(files: Iterable[FileDescriptorProto]) -> dict[str, str]:
    """What a program or a stored message relies on: what stands under each name, in words to compare."""
    found: dict[str, str] = {}
    for file in files:
        for message in file.message_type:
            _message(found, f".{file.package}.{message.name}", message)
        for enum in file.enum_type:
            _enum(found, f".{file.package}.{enum.name}", enum)
        for service in file.service:
            for method in service.method:
                found[f"/{file.package}.{service.name}/{method.name}"] = (
                    f"{'stream ' * method.client_streaming}{method.input_type} -> "
                    f"{'stream ' * method.server_streaming}{method.output_type}"
                )
    return found


def _message(found: dict[str, str], name: str, message: DescriptorProto) -> None:
    found[name] = "message"
    for field in message.field:
        kind = FieldDescriptorProto.Type.Name(field.type)
        label = FieldDescriptorProto.Label.Name(field.label)
        oneof = message.oneof_decl[field.oneof_index].name if field.HasField("oneof_index") else ""
        found[f"{name}.{field.name}"] = (
            f"{field.number} {label} {kind} {field.type_name} json={_json_name(field)} oneof={oneof}"
        )
    for nested in message.nested_type:
        _message(found, f"{name}.{nested.name}", nested)
    for enum in message.enum_type:
        _enum(found, f"{name}.{enum.name}", enum)


def _json_name(field: FieldDescriptorProto) -> str:
    """Generated modules leave out the name that follows from the field's own."""
    first, *others = field.name.split("_")
    return field.json_name or first + "".join(word[:1].upper() + word[1:] for word in others)


def _enum(found: dict[str, str], name: str, enum: EnumDescriptorProto) -> None:
    found[name] = "enum"
    found.update({f"{name}.{value.name}": str(value.number) for value in enum.value})


def released_files(release: Path) -> list[FileDescriptorProto]:
    released = FileDescriptorSet.FromString((release / "api.binpb").read_bytes())
    return [file for file in released.file if file.name.startswith("orchestra/")]


def broken(before: dict[str, str]) -> dict[str, tuple[str, str]]:
    assert len(before) > 1000
    now = facts(today())
    return {name: (said, now.get(name, "gone")) for name, said in before.items() if now.get(name) != said}


def test_the_wire_format_of_the_last_release_holds() -> None:
    assert broken(facts(released_files(RELEASED / LAST_RELEASE))).keys() == REMOVED


def test_no_stored_message_is_gone_renumbered_or_retyped(release: Path) -> None:
    """Any message may be in a store, a log, a backup or on a node's disk, unless it is known not to be."""
    before = facts(released_files(release))
    stored = {name: said for name, said in before.items() if name.startswith(".") and name not in REMOVED}
    assert not broken(stored)


def test_the_modules_that_programs_import_are_there() -> None:
    before = {file.name for file in released_files(RELEASED / LAST_RELEASE)}
    assert before
    assert before <= {file.name for file in today()}
