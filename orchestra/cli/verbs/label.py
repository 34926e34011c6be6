"""Implements `orchestra label` and `annotate`, which set and remove labels and annotations, like
kubectl's.
"""

from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import (
    ALL,
    ALL_NAMESPACES,
    DRY_RUN,
    FIELD_MANAGER,
    FIELD_SELECTOR,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    Flag,
)
from orchestra.cli.printing.names import object_name
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import find, request_namespace
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject, kind_of


@dataclass(frozen=True, slots=True)
class KeyEdits:
    """The requested changes: the argument `KEY=VALUE` sets a key, `KEY-` removes it. No key is in both."""

    set: Mapping[str, str]
    remove: tuple[str, ...]


def split_names_and_edits(words: Sequence[str], noun: str) -> tuple[list[str], KeyEdits]:
    """Splits arguments into the leading ones that name resources, and the edits that follow them.

    `noun` is what error messages call a key, such as "label".
    Raises: UsageError for invalid or contradictory edits.
    """
    first = next((index for index, word in enumerate(words) if _is_edit(word)), len(words))
    named = list(words[:first])
    rest = words[first:]
    sets: dict[str, str] = {}
    removes: list[str] = []
    for word in rest:
        key, equals, value = word.partition("=")
        if equals and key:
            if key in sets:
                raise UsageError(f"{noun} {key} is given twice")
            sets[key] = value
        elif word.endswith("-") and len(word) > 1:
            removes.append(word[:-1])
        else:
            raise UsageError(f'all resources must be specified before {noun} changes: "{word}"')
    both = set(removes) & set(sets)
    if both:
        raise UsageError(f"can not both modify and remove {min(both)} in the same command")
    return named, KeyEdits(sets, tuple(removes))


def _is_edit(word: str) -> bool:
    """Whether an argument is `KEY=VALUE` or `KEY-`. `pod/-` is not: it names a pod called "-"."""
    return "=" in word or (word.endswith("-") and len(word) > 1 and not word.rstrip("-").endswith("/"))


def _merge_patch_for(edits: KeyEdits, before: Mapping[str, str], overwrite: bool) -> dict[str, str | None]:
    """Returns the keys that change, for a JSON merge patch: each with its new value, or None to remove it.

    Raises: OrchestraError if a key has another value already and `overwrite` is false.
    """
    conflicting = [k for k, v in edits.set.items() if k in before and before[k] != v]
    if conflicting and not overwrite:
        conflicts = "; ".join(f"'{k}' already has a value ({before[k]})" for k in conflicting)
        raise OrchestraError(f"{conflicts}, and --overwrite is false")
    patch: dict[str, str | None] = {k: v for k, v in edits.set.items() if before.get(k) != v}
    patch.update({k: None for k in edits.remove if k in before})
    return patch


def _make_handler(verb: str) -> Callable[[Session], Coroutine[Any, Any, int]]:
    """Returns the function that runs the verb "label" or "annotate"."""
    field = "labels" if verb == "label" else "annotations"
    noun = field.removesuffix("s")

    async def run(session: Session) -> int:
        options = session.options
        changes = ChangePrinter(session)
        named, edits = split_names_and_edits(session.arguments, noun)
        if not named and not options.filename:
            raise UsageError(
                "one or more resources must be specified as <resource> <name> or <resource>/<name>"
            )
        if not edits.set and not edits.remove and not options.list:
            raise UsageError(f"at least one {noun} update is required")
        session.arguments = named
        found = await find(session, custom=True)
        error_lines: list[str] = []
        for obj in found.objects:
            if options.list:
                if found.as_list:
                    session.print_line(f"Listing {field} for {object_name(obj)}:")
                values: Mapping[str, str] = getattr(obj.metadata, field)
                for key in sorted(values):
                    session.print_line(f"{' ' if found.as_list else ''}{key}={values[key]}")
                if not edits.set and not edits.remove:
                    continue
            try:
                await _update_object(session, changes, obj, edits, field)
            except OrchestraError as error:
                error_lines += format_error(error)
        changes.finish()
        for failure in found.failures:
            error_lines += format_error(failure)
        if error_lines:
            # The successful updates are not undone.
            raise Reported(error_lines)
        return 0

    return run


async def _update_object(
    session: Session, changes: ChangePrinter, obj: ApiObject, edits: KeyEdits, field: str
) -> None:
    """Patches one object, and prints the result. `field` is "labels" or "annotations"."""
    options = session.options
    kind = kind_of(obj)
    metadata = obj.metadata
    patch = _merge_patch_for(edits, getattr(metadata, field), options.overwrite)
    for key in edits.remove:
        if key not in getattr(metadata, field):
            session.warn(f'{field.removesuffix("s")} "{key}" not found.')
    updated = obj
    if patch and changes.is_client_dry_run:
        from orchestra.cli.verbs.patch import patch_locally

        updated = patch_locally(obj, {"metadata": {field: patch}}, patch_type="merge")
    elif patch:
        body: dict[str, object] = {field: patch}
        if options.resource_version:
            body["resourceVersion"] = options.resource_version
        updated = await session.client.patch(
            kind,
            request_namespace(kind, metadata.namespace),
            metadata.name,
            {"metadata": body},
            type="merge",
            dry_run=changes.is_server_dry_run,
        )
    if kind.is_built_in:
        from orchestra.objects.validation.workload.scale_to_zero import scale_to_zero_warnings

        # Only warnings about the keys that this command changes are shown.
        for warning in scale_to_zero_warnings(updated):
            if warning.path in (f"metadata.{field}[{key}]" for key in patch):
                session.warn(f"Warning: {warning}")
    if field == "annotations":
        changes.report(updated, "annotated")
    elif not patch:
        changes.report(updated, "not labeled")
    elif all(value is None for value in patch.values()):
        changes.report(updated, "unlabeled")
    else:
        changes.report(updated, "labeled")


def _make_command(verb: str) -> Command:
    field = "labels" if verb == "label" else "annotations"
    example = "stage=test" if verb == "label" else "kubernetes.io/change-cause='more memory'"
    return Command(
        verb,
        f"Update the {field} of resources: KEY=VALUE sets, KEY- removes.",
        "[--overwrite] (-f FILE | TYPE NAME | TYPE/NAME) KEY_1=VAL_1 ... KEY_N- [options]",
        (
            ALL,
            ALL_NAMESPACES,
            DRY_RUN,
            FIELD_MANAGER,
            FIELD_SELECTOR,
            FILENAME,
            Flag("list", f"Print the {field}.", type="bool"),
            OUTPUT,
            Flag("overwrite", "Allow values to be replaced.", type="bool"),
            KUSTOMIZE,
            RECURSIVE,
            Flag("resource-version", "Change the object only if this is its current resourceVersion."),
            SELECTOR,
        ),
        f"""
        # Set, replace, remove
        orchestra {verb} deploy/web {example}
        orchestra {verb} --overwrite deploy/web {example}
        orchestra {verb} deploy/web {example.partition("=")[0]}-
        """,
        _make_handler(verb),
    )


COMMANDS = (_make_command("label"), _make_command("annotate"))
