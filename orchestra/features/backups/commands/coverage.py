"""Implements the preview of `orchestra backup enable`, and `orchestra backup include` and `exclude`."""

import sys
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import NotSupported, OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.pb import ledger_v1_pb2 as pb

_COLUMNS: Final = ("NAMESPACE", "NAME", "TYPE", "NODE", "SIZE")
_TOO_OLD: Final = "the masters are too old to show or choose what backups save: upgrade them"


def _cells(row: pb.Preview.Row) -> list[str]:
    source = row.source
    size = f"{'over ' if row.is_partial else ''}{size_text(row.size)}" if row.HasField("size") else "unknown"
    return [
        printable(each) or "-" for each in (source.namespace, source.title, source.type, source.node, size)
    ]


def preview_text(preview: pb.Preview) -> str:
    saved = [each for each in preview.rows if not each.source.reason]
    left_out = [each for each in preview.rows if each.source.reason]
    text = "Backups save the cluster's objects, with the files of its Compose projects"
    if saved:
        is_exact = all(each.HasField("size") and not each.is_partial for each in saved)
        total = f"{'' if is_exact else 'at least '}{size_text(sum(each.size for each in saved))}"
        text += f", and {total} of data:\n\n{plain_table(_COLUMNS, map(_cells, saved))}\n"
        text += "To leave something out, run `orchestra backup exclude NAME -n NAMESPACE`.\n"
    else:
        text += ". No persistent data would be saved yet.\n"
    if left_out:
        rows = (
            [
                *_cells(each)[:-1],
                _cells(each)[-1] if each.HasField("size") else "-",
                printable(each.source.reason),
            ]
            for each in left_out
        )
        text += f"\nThey leave out:\n\n{plain_table((*_COLUMNS, 'WHY'), rows)}"
    return text


async def confirm_coverage(session: Session) -> bool:
    """Shows what backups would save. Returns whether to turn them on. Raises: OrchestraError."""
    options = session.options
    if not options.volumes:
        session.print_line("Backups save the cluster's objects, and no data of volumes or folders.\n")
    else:
        try:
            session.print_line(preview_text(await session.client.backups.preview()))
        except NotSupported:
            if options.dry_run:
                raise OrchestraError(_TOO_OLD) from None
            session.warn(f"warning: {_TOO_OLD}")
    if options.dry_run:
        session.print_line("Nothing was changed (dry run).")
        return False
    if options.yes or not (is_terminal(descriptor=0) and is_terminal(descriptor=1)):
        return True
    session.write("Turn on backups? [Y/n] ")
    line = await in_daemon_thread(sys.stdin.readline)
    # An empty `line` is the end of the input, and not the Enter key.
    if not line or line.strip().lower() not in ("", "y", "yes"):
        raise OrchestraError("nothing was changed")
    return True


async def choose(session: Session, *, includes: bool) -> int:
    if not session.arguments or not all(session.arguments):
        raise UsageError("NAME is required: a claim, a folder or an application of `orchestra backup status`")
    settings = session.settings
    namespace = settings.namespace if settings.is_namespace_explicit else ""
    request = pb.ChooseRequest(names=session.arguments, namespace=namespace, includes=includes)
    try:
        response = await session.client.backups.choose(request)
    except NotSupported:
        raise OrchestraError(_TOO_OLD) from None
    for line in response.outcomes:
        session.print_line(printable(line))
    return 1 if includes and not response.is_saved else 0
