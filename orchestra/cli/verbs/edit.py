"""Implements `orchestra edit`, which opens objects in the user's editor, and sends the changes as a patch.

Like `kubectl edit`, it reopens the editor after an invalid edit, with the errors as comments at the top.
"""

import asyncio
import os
import shlex
import shutil
import tempfile
from pathlib import Path
from typing import Any

from orchestra.base.errors import (
    ApiError,
    DeadlineExceeded,
    Invalid,
    OrchestraError,
    Reported,
    Unavailable,
    UsageError,
)
from orchestra.base.system.portability import IS_WINDOWS, file_name_for, split_command
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import (
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    SHOW_MANAGED_FIELDS,
)
from orchestra.cli.printing.structured import manifest
from orchestra.cli.resources import manifest_errors
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.custom import custom_object
from orchestra.cli.resources.finding import find, request_namespace
from orchestra.cli.session import Session
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.kinds.served import CustomKind
from orchestra.objects.manifests import ManifestObject, load_documents
from orchestra.objects.patches import three_way, three_way_merge
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_writer import yaml_text

_HEADER = """\
# Please edit the object below. Lines beginning with a '#' will be ignored,
# and an empty file will abort the edit. If an error occurs while saving this file will be
# reopened with the relevant failures.
#
"""
_FILE_BYTES_MAX = 8 << 20


def editor_command(environment: dict[str, str]) -> list[str]:
    """Returns the editor's command with its arguments, from the environment variables.

    Raises: UsageError if none is set and no common one is installed.
    """
    for name in ("ORCHESTRA_EDITOR", "KUBE_EDITOR", "VISUAL", "EDITOR"):
        if environment.get(name, "").strip():
            return split_command(environment[name])
    for program in ("notepad",) if IS_WINDOWS else ("vi", "vim", "nano"):
        if shutil.which(program):
            return [program]
    raise UsageError("no editor: set EDITOR")


def with_header(body: str, errors_found: list[str]) -> str:
    """Returns the text for the editor: the instructions and the errors as comments, and then the object."""
    errors = "".join(f"# {line}\n" for mistake in errors_found for line in mistake.split("\n"))
    return _HEADER + (errors + "#\n" if errors else "") + body


def without_header(text: str) -> str:
    """Returns the text without the comment lines at its top."""
    lines = text.split("\n")
    first = next((index for index, line in enumerate(lines) if not line.startswith("#")), len(lines))
    return "\n".join(lines[first:])


async def _run_editor(path: Path) -> None:
    command = editor_command(dict(os.environ))
    try:
        process = await asyncio.create_subprocess_exec(*command, str(path))
    except OSError as error:
        raise OrchestraError(f"unable to launch the editor {shlex.join(command)}: {error.strerror}") from None
    # No time limit: the editor is interactive.
    code = await process.wait()
    if code:
        reason = f"exit code {code}" if code > 0 else f"killed by signal {-code}"
        raise OrchestraError(f"there was a problem with the editor {shlex.join(command)} ({reason})")


def _read_saved_file(path: Path) -> str:
    """Returns the text that the editor has saved.

    Raises: Reported for an unknown encoding or too large a file; a copy of the file is kept.
    """
    with path.open("rb") as file:
        data = file.read(_FILE_BYTES_MAX + 1)
    if len(data) > _FILE_BYTES_MAX:
        raise Reported(
            [
                f"error: {path.name} is larger than {_FILE_BYTES_MAX >> 20} MiB",
                f'A copy of your changes has been stored to "{_save_copy(path)}"',
            ]
        )
    try:
        return decode_text(data)
    except Unreadable as problem:
        raise Reported(
            [
                f"error: {path.name}:{problem.line}: {problem.message}",
                f'A copy of your changes has been stored to "{_save_copy(path)}"',
            ]
        ) from None


def _parse_edited(body: str, obj: ApiObject, file_name: str) -> tuple[ManifestObject | None, list[str]]:
    """Parses the edited text of `obj`. Returns the new object and no errors, or None and the errors."""
    kind = kind_of(obj)
    result = load_documents(body.encode(), file_name, custom=not kind.is_built_in)
    # The edit may keep the violations that the object has already.
    kept = [
        each for each in result.invalid if kind_of(each.manifest.obj) is kind and each.adds_nothing_to(obj)
    ]
    errors_found = [str(each) for each in result.problems if all(each not in one.problems for one in kept)]
    if errors_found:
        return None, errors_found
    objects = [*result.objects, *(each.manifest for each in kept)]
    if len(objects) != 1:
        return None, [f"there must be exactly one object, found {len(objects)}"]
    # `parsed.obj` is a dictionary for a custom kind. `custom_object` wraps it to give it `.metadata`.
    parsed = objects[0]
    edited = (
        custom_object(kind, parsed.obj)
        if isinstance(kind, CustomKind) and isinstance(parsed.obj, dict)
        else parsed.obj
    )
    # The apiVersion is compared only for a custom object.
    for field, before, after in (
        ("kind", kind.kind, parsed.data["kind"]),
        ("apiVersion", kind.api_version, kind.api_version if kind.is_built_in else parsed.data["apiVersion"]),
        ("metadata.name", obj.metadata.name, edited.metadata.name),
        ("metadata.namespace", obj.metadata.namespace, edited.metadata.namespace),
    ):
        if before != after:
            return None, [f"{field}: at least one of apiVersion, kind, name and namespace was changed "
                          f"(from {before} to {after})"]  # fmt: skip
    return parsed, []


def patch_between(before: dict[str, Any], edited: ApiObject) -> dict[str, Any]:
    """Returns the patch that turns the manifest `before` into the edited object.

    For a built-in kind, `edited` is a protobuf message, and the result is a strategic merge patch. For a
    custom object, `edited` is a dictionary, and the result is a JSON merge patch.
    """
    # With the same object as `original` and `current`, a three-way patch is a plain diff against it.
    if isinstance(edited, dict):
        return three_way_merge(original=before, modified=edited, current=before)
    shown = {key: value for key, value in before.items() if key not in ("apiVersion", "kind")}
    return three_way(type(edited), original=shown, modified=to_json(edited), current=shown)


async def _edit_object(session: Session, printer: ChangePrinter, obj: ApiObject, folder: Path) -> None:
    """Lets the user edit one object in a file in `folder`, until the edit is accepted or cancelled."""
    kind = kind_of(obj)
    shown: dict[str, Any] = manifest(obj, managed_fields=session.options.show_managed_fields)
    path = folder / file_name_for(f"{kind.plural}-{obj.metadata.name[:60]}.yaml")
    original = body = yaml_text(shown)
    errors_found: list[str] = []
    while True:
        try:
            path.write_text(with_header(body, errors_found), encoding="utf-8")
        except OSError as error:
            if body != original:
                session.write(body)
                session.warn("Your changes are not saved: they are printed here.")
            raise OrchestraError(f"cannot write {path}: {error.strerror}") from None
        await _run_editor(path)
        written = without_header(_read_saved_file(path))
        if not written.strip():
            session.warn("Edit cancelled, saved file was empty.")
            return
        if written.strip() == original.strip():
            session.warn("Edit cancelled, no changes made.")
            return
        if errors_found and written == body:
            # The user has closed the editor without fixing the errors.
            copy_path = _save_copy(path)
            raise Reported([*(f"error: {line}" for line in errors_found),
                            f'A copy of your changes has been stored to "{copy_path}"',
                            "error: Edit cancelled, no valid changes were saved."])  # fmt: skip
        body = written
        edited, errors_found = _parse_edited(body, obj, path.name)
        if edited is None:
            continue
        patch = patch_between(shown, edited.obj)
        if not patch:
            session.warn("Edit cancelled, no changes made.")
            return
        try:
            patched = await session.client.patch(
                kind,
                request_namespace(kind, obj.metadata.namespace),
                obj.metadata.name,
                patch,
                "strategic" if kind.is_built_in else "merge",
            )
        except (Unavailable, DeadlineExceeded):
            session.warn(f'A copy of your changes has been stored to "{_save_copy(path)}"')
            raise
        except ApiError as error:
            # With the YAML syntax tree, each field that the server has rejected is reported with its line
            # number.
            has_line_numbers = isinstance(error, Invalid) and error.violations and edited.node is not None
            errors_found = (
                manifest_errors.violation_lines(edited, error.violations)
                if has_line_numbers
                else format_error(error)
            )
            continue
        printer.report(patched, "edited")
        return


def _save_copy(path: Path) -> Path:
    """Copies the edited file to a place that is not removed with the command's temporary folder."""
    handle, name = tempfile.mkstemp(prefix="orchestra-edit-", suffix=".yaml")
    os.close(handle)
    shutil.copyfile(path, name)
    return Path(name)


async def _edit(session: Session) -> int:
    printer = ChangePrinter(session)
    if not session.arguments and not session.options.filename:
        raise UsageError("must specify the resource to edit: TYPE NAME, TYPE/NAME or -f FILE")
    found = await find(session, custom=True)
    with tempfile.TemporaryDirectory(prefix="orchestra-edit-") as folder:
        for obj in found.objects:
            await _edit_object(session, printer, obj, Path(folder))
    printer.finish()
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "edit",
        "Edit a resource in the first of $ORCHESTRA_EDITOR, $KUBE_EDITOR, $VISUAL and $EDITOR that is set.",
        "(TYPE NAME | TYPE/NAME | -f FILE) [options]",
        (FIELD_MANAGER, FILENAME, SHOW_MANAGED_FIELDS, OUTPUT, KUSTOMIZE, RECURSIVE, SELECTOR),
        """
        orchestra edit deploy/web
        EDITOR=nano orchestra edit svc web
        """,
        _edit,
    ),
)
