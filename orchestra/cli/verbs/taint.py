"""`orchestra taint` sets and removes taints of nodes."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import sentences
from orchestra.cli.flags import ALL, DRY_RUN, FIELD_MANAGER, OUTPUT, SELECTOR, Flag
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import find
from orchestra.cli.session import Session
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import NODE
from orchestra.pb import core

EFFECTS: Final = ("NoSchedule", "PreferNoSchedule", "NoExecute")


class Edit(NamedTuple):
    """A change: `key=value:Effect` adds a taint, `key:Effect-` removes it, `key-` removes all of the key."""

    key: str
    value: str
    effect: str
    remove: bool


def edit_of(word: str) -> Edit:
    """Parses a change. Raises: UsageError."""
    remove = word.endswith("-")
    pair, _, effect = word.removesuffix("-").partition(":")
    key, _, value = pair.partition("=")
    if not key or (effect not in EFFECTS and not (remove and not effect)):
        raise UsageError(
            f'invalid taint "{word}": expected KEY=VALUE:EFFECT, KEY:EFFECT- or KEY-, with the effect '
            f"{', '.join(EFFECTS)}"
        )
    return Edit(key, value, effect, remove)


def edited(taints: Sequence[core.Taint], edits: Sequence[Edit], *, overwrite: bool) -> list[core.Taint]:
    """A node's taints after the edits.

    Raises: OrchestraError for an added taint that exists already, and for a removed one that does not exist.
    """
    left = list(taints)
    for edit in edits:
        same = [taint for taint in left if taint.key == edit.key and edit.effect in ("", taint.effect)]
        if edit.remove and not same:
            raise OrchestraError(f'taint "{edit.key}{":" * bool(edit.effect)}{edit.effect}" not found')
        if same and not edit.remove and not overwrite:
            raise OrchestraError(
                f"already has {edit.key} taint(s) with same effect(s) and --overwrite is false"
            )
        left = [taint for taint in left if taint not in same]
        if not edit.remove:
            left.append(core.Taint(key=edit.key, value=edit.value, effect=edit.effect))
    return left


async def _taint(session: Session) -> int:
    options = session.options
    changes = Changes(session)
    words = session.words
    # Names of nodes contain neither ":" nor "=" and do not end with "-".
    first = next((at for at, word in enumerate(words) if ":" in word or "=" in word or word.endswith("-")), 0)
    edits = [edit_of(word) for word in words[first:]] if first else []
    if not edits:
        raise UsageError("at least one taint update is required: taint node NAME KEY=VALUE:EFFECT")
    session.words = words[:first]
    found = await find(session)
    failed = [line for failure in found.failures for line in sentences(failure)]
    for node in found.objects:
        name = node.metadata.name
        if not isinstance(node, core.Node):
            raise UsageError("only nodes have taints: taint node NAME KEY=VALUE:EFFECT")
        try:
            taints = edited(node.spec.taints, edits, overwrite=options.overwrite)
        except OrchestraError as error:
            failed.append(f"error: node {name} {error}")
            continue
        answer = node
        if not changes.client_only:
            patch = {
                "metadata": {"resourceVersion": node.metadata.resourceVersion},
                "spec": {"taints": [to_json(taint) for taint in taints]},
            }
            answer = await session.client.patch(NODE, "", name, patch, "merge", dry_run=changes.server_only)
        changes.report(answer, "untainted" if all(edit.remove for edit in edits) else "tainted")
    changes.finish()
    if failed:
        raise Reported(failed)
    return 0


COMMANDS = (
    Command(
        "taint",
        "Keep pods off nodes unless they tolerate it: KEY=VALUE:EFFECT sets, KEY:EFFECT- and KEY- remove.",
        "node NAME KEY_1=VAL_1:EFFECT_1 ... KEY_N- [options]",
        (
            ALL,
            DRY_RUN,
            FIELD_MANAGER,
            OUTPUT,
            Flag("overwrite", "Allow taints to be replaced.", shape="bool"),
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
