"""Implements `orchestra taint`, which sets and removes the taints of nodes, like `kubectl taint`."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import ALL, DRY_RUN, FIELD_MANAGER, OUTPUT, SELECTOR, Flag
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.objects.codec import to_json
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NODE
from orchestra.pb import core

_EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")


class _TaintEdit(NamedTuple):
    """One argument: `key=value:Effect` adds a taint, `key:Effect-` removes it, and `key-` removes the key."""

    key: str
    value: str
    # "" for `key-`, which removes the key's taints of every effect.
    effect: str
    remove: bool


def _parse_edit(word: str) -> _TaintEdit:
    """Parses an argument that adds or removes a taint. Raises: UsageError."""
    remove = word.endswith("-")
    pair, _, effect = word.removesuffix("-").partition(":")
    key, _, value = pair.partition("=")
    removes_any_effect = remove and not effect
    if not key or (effect not in _EFFECTS and not removes_any_effect):
        raise UsageError(
            f'invalid taint "{word}": expected KEY=VALUE:EFFECT, KEY:EFFECT- or KEY-, with the effect '
            f"{', '.join(_EFFECTS)}"
        )
    return _TaintEdit(key, value, effect, remove)


def _apply_edits(
    taints: Sequence[core.Taint], edits: Sequence[_TaintEdit], *, overwrite: bool
) -> list[core.Taint]:
    """Returns a node's taints after the edits.

    Raises: OrchestraError for an added taint that exists already, and for a removed one that does not exist.
    """
    result = list(taints)
    for edit in edits:
        matching = [taint for taint in result if taint.key == edit.key and edit.effect in ("", taint.effect)]
        if edit.remove and not matching:
            name = f"{edit.key}:{edit.effect}" if edit.effect else edit.key
            raise OrchestraError(f'taint "{name}" not found')
        if matching and not edit.remove and not overwrite:
            raise OrchestraError(
                f"already has {edit.key} taint(s) with same effect(s) and --overwrite is false"
            )
        result = [taint for taint in result if taint not in matching]
        if not edit.remove:
            result.append(core.Taint(key=edit.key, value=edit.value, effect=edit.effect))
    return result


async def _taint(session: Session) -> int:
    options = session.options
    changes = ChangePrinter(session)
    words = session.arguments
    # The arguments look like `node NAME... EDIT...`, and only an edit has ":", "=" or a final "-".
    # `first_edit` is 0, which is a usage error, if there is no edit or if nothing comes before it.
    first_edit = next(
        (index for index, word in enumerate(words) if ":" in word or "=" in word or word.endswith("-")), 0
    )
    edits = [_parse_edit(word) for word in words[first_edit:]] if first_edit else []
    if not edits:
        raise UsageError("at least one taint update is required: taint node NAME KEY=VALUE:EFFECT")
    session.arguments = words[:first_edit]
    found = await find(session)
    error_lines = [line for failure in found.failures for line in format_error(failure)]
    for node in found.objects:
        name = node.metadata.name
        if not isinstance(node, core.Node):
            raise UsageError("only nodes have taints: taint node NAME KEY=VALUE:EFFECT")
        try:
            taints = _apply_edits(node.spec.taints, edits, overwrite=options.overwrite)
        except OrchestraError as error:
            error_lines.append(f"error: node {name} {error}")
            continue
        if changes.is_client_dry_run:
            updated = copy_of(node)
            del updated.spec.taints[:]
            updated.spec.taints.extend(taints)
        else:
            # The patch replaces the whole list, so it must fail if the node has changed in the meantime.
            patch = {
                "metadata": {"resourceVersion": node.metadata.resourceVersion},
                "spec": {"taints": [to_json(taint) for taint in taints]},
            }
            updated = await session.client.patch(
                NODE, namespace="", name=name, patch=patch, type="merge", dry_run=changes.is_server_dry_run
            )
        changes.report(updated, "untainted" if all(edit.remove for edit in edits) else "tainted")
    changes.finish()
    if error_lines:
        raise Reported(error_lines)
    return 0


COMMANDS = (
    Command(
        "taint",
        "Update the taints of nodes, which keep away pods that do not tolerate them. KEY=VALUE:EFFECT sets a "
        "taint, and KEY:EFFECT- or KEY- removes it.",
        "node NAME KEY_1=VAL_1:EFFECT_1 ... KEY_N- [options]",
        (
            ALL,
            DRY_RUN,
            FIELD_MANAGER,
            OUTPUT,
            Flag("overwrite", "Allow taints to be replaced.", type="bool"),
            SELECTOR,
        ),
        """
        # Keep new pods away that do not tolerate the taint
        orchestra taint node pi-kitchen place=kitchen:NoSchedule
        orchestra taint node pi-kitchen place-
        """,
        _taint,
    ),
)
