"""`orchestra edit` opens objects in the user's editor and sends the changes as a patch.

After a mistake it opens the editor again, with the error as a comment at the top.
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
from orchestra.base.system.portability import IS_WINDOWS, command_words, file_name_for
from orchestra.cli.command import Command
from orchestra.cli.errors import sentences
from orchestra.cli.flags import FIELD_MANAGER, FILENAME, MANAGED_FIELDS, OUTPUT, RECURSIVE, SELECTOR
from orchestra.cli.printing.structured import manifest
from orchestra.cli.resources import verdicts
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.custom import custom_object
from orchestra.cli.resources.finding import find, scope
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
    """The editor and its arguments.

    Raises: UsageError if none is set and no common one is installed.
    """
    for name in ("ORCHESTRA_EDITOR", "KUBE_EDITOR", "VISUAL", "EDITOR"):
        if environment.get(name, "").strip():
            return command_words(environment[name])
    for usual in ("notepad",) if IS_WINDOWS else ("vi", "vim", "nano"):
        if shutil.which(usual):
            return [usual]
    raise UsageError("no editor: set EDITOR")


def with_header(body: str, mistakes: list[str]) -> str:
    """The text for the editor: instructions, errors and the object."""
    errors = "".join(f"# {line}\n" for mistake in mistakes for line in mistake.split("\n"))
    return _HEADER + (errors + "#\n" if errors else "") + body


def body_of(text: str) -> str:
    """The text without the comments at the top."""
    lines = text.split("\n")
    first = next((at for at, line in enumerate(lines) if not line.startswith("#")), len(lines))
    return "\n".join(lines[first:])


async def _open(path: Path) -> None:
    command = editor_command(dict(os.environ))
    try:
        process = await asyncio.create_subprocess_exec(*command, str(path))
    except OSError as error:
        raise OrchestraError(f"unable to launch the editor {shlex.join(command)}: {error.strerror}") from None
    # No time limit: the editor is interactive.
    code = await process.wait()
    if code:
        ended = f"exit code {code}" if code > 0 else f"killed by signal {-code}"
        raise OrchestraError(f"there was a problem with the editor {shlex.join(command)} ({ended})")


def _read(path: Path) -> str:
    """The text that the editor saved.

    Raises: Reported for an unknown encoding; a copy of the file is kept.
    """
    with path.open("rb") as file:
        data = file.read(_FILE_BYTES_MAX)
    try:
        return decode_text(data).replace("\r\n", "\n")
    except Unreadable as problem:
        raise Reported([f"error: {path.name}:{problem.line}: {problem.message}",
                        f'A copy of your changes has been stored to "{_keep(path)}"']) from None  # fmt: skip


def _parse(body: str, obj: ApiObject, where: str) -> tuple[ManifestObject | None, list[str]]:
    """The edited object, or its mistakes."""
    kind = kind_of(obj)
    result = load_documents(body.encode(), where, custom=not kind.is_built_in)
    mistakes = [str(problem) for problem in result.problems]
    if mistakes:
        return None, mistakes
    if len(result.objects) != 1:
        return None, [f"there must be exactly one object, found {len(result.objects)}"]
    found = result.objects[0]
    edited = (
        custom_object(kind, found.obj)
        if isinstance(kind, CustomKind) and isinstance(found.obj, dict)
        else found.obj
    )
    for what, before, after in (
        ("kind", kind.kind, found.data["kind"]),
        ("apiVersion", kind.api_version, kind.api_version if kind.is_built_in else found.data["apiVersion"]),
        ("metadata.name", obj.metadata.name, edited.metadata.name),
        ("metadata.namespace", obj.metadata.namespace, edited.metadata.namespace),
    ):
        if before != after:
            return None, [f"{what}: at least one of apiVersion, kind, name and namespace was changed "
                          f"(from {before} to {after})"]  # fmt: skip
    return found, []


def patch_between(before: dict[str, Any], edited: ApiObject) -> dict[str, Any]:
    """The patch from the shown object to the edited one: a strategic one, or for plain JSON a merge patch."""
    if isinstance(edited, dict):
        return three_way_merge(before, edited, before)
    shown = {key: value for key, value in before.items() if key not in ("apiVersion", "kind")}
    return three_way(type(edited), shown, to_json(edited), shown)


async def _edit_one(session: Session, changes: Changes, obj: ApiObject, folder: Path) -> bool:
    """Edits one object. Returns False if nothing was changed."""
    kind = kind_of(obj)
    shown = manifest(obj, managed_fields=session.options.show_managed_fields)
    path = folder / file_name_for(f"{kind.plural}-{obj.metadata.name[:60]}.yaml")
    original = body = yaml_text(shown)
    mistakes: list[str] = []
    while True:
        try:
            path.write_text(with_header(body, mistakes), encoding="utf-8")
        except OSError as error:
            if body != original:
                session.write(body)
                session.warn("Your changes are not saved: they are printed here.")
            raise OrchestraError(f"cannot write {path}: {error.strerror}") from None
        await _open(path)
        written = body_of(_read(path))
        if not written.strip():
            session.warn("Edit cancelled, saved file was empty.")
            return False
        if written.strip() == original.strip():
            session.warn("Edit cancelled, no changes made.")
            return False
        if mistakes and written == body:
            kept = _keep(path)
            raise Reported([*(f"error: {line}" for line in mistakes),
                            f'A copy of your changes has been stored to "{kept}"',
                            "error: Edit cancelled, no valid changes were saved."])  # fmt: skip
        body = written
        edited, mistakes = _parse(body, obj, path.name)
        if edited is None:
            continue
        patch = patch_between(shown, edited.obj)
        if not patch:
            session.warn("Edit cancelled, no changes made.")
            return False
        try:
            answer = await session.client.patch(
                kind,
                scope(kind, obj.metadata.namespace),
                obj.metadata.name,
                patch,
                "strategic" if kind.is_built_in else "merge",
            )
        except (Unavailable, DeadlineExceeded):
            session.warn(f'A copy of your changes has been stored to "{_keep(path)}"')
            raise
        except ApiError as error:
            has_lines = isinstance(error, Invalid) and error.violations and edited.node is not None
            mistakes = verdicts.mistakes(edited, error.violations) if has_lines else sentences(error)
            continue
        changes.report(answer, "edited")
        return True


def _keep(path: Path) -> Path:
    """Copies the edited file to a place that is not removed with the command's temporary folder."""
    handle, name = tempfile.mkstemp(prefix="orchestra-edit-", suffix=".yaml")
    os.close(handle)
    shutil.copyfile(path, name)
    return Path(name)


async def _edit(session: Session) -> int:
    changes = Changes(session)
    if not session.words and not session.options.filename:
        raise UsageError("must specify the resource to edit: TYPE NAME, TYPE/NAME or -f FILE")
    found = await find(session, custom=True)
    with tempfile.TemporaryDirectory(prefix="orchestra-edit-") as folder:
        for obj in found.objects:
            await _edit_one(session, changes, obj, Path(folder))
    changes.finish()
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "edit",
        "Edit a resource in $EDITOR ($ORCHESTRA_EDITOR, $KUBE_EDITOR and $VISUAL come before it).",
        "(TYPE NAME | TYPE/NAME | -f FILE) [options]",
        (FIELD_MANAGER, FILENAME, MANAGED_FIELDS, OUTPUT, RECURSIVE, SELECTOR),
        """
        orchestra edit deploy/web
        EDITOR=nano orchestra edit svc web
        """,
        _edit,
    ),
)
