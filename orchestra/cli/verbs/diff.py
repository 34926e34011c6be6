"""Implements `orchestra diff`, which shows what `orchestra apply` would change, like `kubectl diff`.

It compares each "live" object, as it is stored, with the "merged" object that the server returns for a dry
run of apply. The exit code is 1 if there are differences, and 2 after an error. The values of Secrets are
masked, but the output shows which of them would change.
"""

import asyncio
import difflib
import os
import shlex
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from orchestra.base.errors import (
    ApiError,
    DeadlineExceeded,
    NotFound,
    OrchestraError,
    Reported,
    Unavailable,
    UsageError,
)
from orchestra.base.system.portability import file_name_for, split_command
from orchestra.cli.command import Command
from orchestra.cli.flags import FIELD_MANAGER, FILENAME, KUSTOMIZE, RECURSIVE, SELECTOR, SHOW_MANAGED_FIELDS
from orchestra.cli.printing.structured import manifest
from orchestra.cli.resources.applying import FORCE_CONFLICTS, SERVER_SIDE, Applier, apply_error_lines
from orchestra.cli.resources.files import ComposeFileGiven, refuse_project
from orchestra.cli.resources.finding import request_namespace
from orchestra.cli.session import Session
from orchestra.objects.kinds import SECRET, ApiObject, kind_of
from orchestra.objects.syntax.yaml_writer import yaml_text

# For each object that would change: its file name, its live YAML and its merged YAML.
Differences = list[tuple[str, str, str]]
_DiffProject = Callable[[Session, ComposeFileGiven], Awaitable[Differences]]

_EXIT_DIFFERENT = 1
_EXIT_FAILED = 2
_ATTEMPTS_MAX = 5
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_EXTERNAL_DIFF_VARIABLES = ("ORCHESTRA_EXTERNAL_DIFF", "KUBECTL_EXTERNAL_DIFF")


def file_name(obj: ApiObject) -> str:
    """Returns the name of an object's file in the diff, such as `apps.v1.Deployment.default.web`."""
    kind = kind_of(obj)
    parts = (kind.group, kind.version, kind.kind, obj.metadata.namespace, obj.metadata.name)
    return ".".join(filter(None, parts))


def comparable_yaml(
    live: ApiObject | None, merged: ApiObject, *, managed_fields: bool = False
) -> tuple[str, str]:
    """Returns both objects as YAML, without the last-applied annotation. A missing live object becomes ""."""
    before = manifest(live, managed_fields=managed_fields) if live is not None else None
    after = manifest(merged, managed_fields=managed_fields)
    for data in (before, after):
        annotations = (data or {}).get("metadata", {}).get("annotations", {})
        annotations.pop(_LAST_APPLIED, None)
        if data is not None and not annotations:
            data["metadata"].pop("annotations", None)
    if kind_of(merged) is SECRET:
        _mask_secret_data((before or {}).get("data", {}), after.get("data", {}))
    return yaml_text(before) if before is not None else "", yaml_text(after)


def _mask_secret_data(before: dict[str, Any], after: dict[str, Any]) -> None:
    for key in {*before, *after}:
        changed = key in before and key in after and before[key] != after[key]
        if key in before:
            before[key] = "*** (before)" if changed else "***"
        if key in after:
            after[key] = "*** (after)" if changed else "***"


async def _diff(diff_project: _DiffProject, session: Session) -> int:
    try:
        return await _compare(diff_project, session)
    except UsageError:
        raise
    except OrchestraError as error:
        # The usual exit code of an error, 1, would mean that there are differences.
        session.warn_all(session.error_lines(error))
        return _EXIT_FAILED


async def _compare(diff_project: _DiffProject, session: Session) -> int:
    try:
        applier = await Applier.read(session)
    except ComposeFileGiven as given:
        differences = await diff_project(session, given)
        await _print_differences(session, differences)
        return _EXIT_DIFFERENT if differences else 0
    session.warn_all(applier.loaded.problems)
    failed = bool(applier.loaded.problems)
    differences = []
    for obj in applier.objects:
        try:
            live, merged = await _fetch_live_and_merged(session, applier, obj)
        except (Unavailable, DeadlineExceeded):
            raise
        except (ApiError, Reported) as error:
            # `Reported` means an invalid manifest.
            session.warn_all(apply_error_lines(error))
            failed = True
            continue
        before, after = comparable_yaml(live, merged, managed_fields=session.options.show_managed_fields)
        if before != after:
            differences.append((file_name(merged), before, after))
    await _print_differences(session, differences)
    if failed:
        return _EXIT_FAILED
    return _EXIT_DIFFERENT if differences else 0


async def _print_differences(session: Session, differences: Differences) -> None:
    program = next(
        (os.environ[name] for name in _EXTERNAL_DIFF_VARIABLES if os.environ.get(name, "").strip()), ""
    )
    if differences and program:
        await _run_external_diff(session, split_command(program), differences)
    else:
        for name, before, after in differences:
            session.print_line(f"diff -u -N LIVE/{name} MERGED/{name}")
            lines = difflib.unified_diff(
                before.splitlines(), after.splitlines(), f"LIVE/{name}", f"MERGED/{name}", lineterm=""
            )
            session.write("".join(line + "\n" for line in lines))


async def _fetch_live_and_merged(
    session: Session, applier: Applier, obj: ApiObject
) -> tuple[ApiObject | None, ApiObject]:
    """Returns the live object, or None if it does not exist, and the object as apply would leave it.

    If another client changes the object between the two requests, it retries a few times.
    """
    kind = kind_of(obj)
    live: ApiObject | None
    for _ in range(_ATTEMPTS_MAX):
        try:
            namespace = request_namespace(kind, obj.metadata.namespace)
            live = await session.client.get(kind, namespace, obj.metadata.name)
        except NotFound:
            live = None
        merged, _outcome = await applier.apply(obj, dry_run=True)
        if live is None or live.metadata.resourceVersion == merged.metadata.resourceVersion:
            break
    return live, merged


async def _run_external_diff(session: Session, program: Sequence[str], differences: Differences) -> None:
    """Writes the live and the merged objects into two folders, and runs the user's diff program on them."""
    with tempfile.TemporaryDirectory(prefix="orchestra-diff-") as folder:
        live = Path(folder, "LIVE")
        merged = Path(folder, "MERGED")
        for side in (live, merged):
            side.mkdir()
        for name, before, after in differences:
            if before:
                (live / file_name_for(name)).write_text(before, encoding="utf-8")
            (merged / file_name_for(name)).write_text(after, encoding="utf-8")
        try:
            process = await asyncio.create_subprocess_exec(
                *program, str(live), str(merged), stdout=asyncio.subprocess.PIPE
            )
        except OSError as error:
            raise OrchestraError(f"unable to run {shlex.join(program)}: {error.strerror}") from None
        # No time limit: the program may be interactive.
        output, _ = await process.communicate()
        session.write(output.decode("utf-8", "replace"))


def command(diff_project: _DiffProject = refuse_project) -> Command:
    return Command(
        "diff",
        "Show what apply would change. Exits with 1 if there are differences, with 2 on errors. "
        "$ORCHESTRA_EXTERNAL_DIFF or $KUBECTL_EXTERNAL_DIFF names a program to run in place of the built-in "
        "diff. The first one takes precedence.",
        "-f FILENAME [options]",
        (
            FILENAME,
            KUSTOMIZE,
            RECURSIVE,
            SELECTOR,
            SHOW_MANAGED_FIELDS,
            FIELD_MANAGER,
            SERVER_SIDE,
            FORCE_CONFLICTS,
        ),
        """
        orchestra diff -f web.yaml
        cat web.yaml | orchestra diff -f -
        orchestra diff --server-side -f web.yaml
        """,
        partial(_diff, diff_project),
        takes_files=True,
    )
