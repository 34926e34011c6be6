"""Implements `orchestra backup`, which turns scheduled backups on and off, shows them, and takes one."""

import asyncio
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.base.errors import DeadlineExceeded, NotSupported, OrchestraError, Unavailable, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.features.backups.commands import coverage
from orchestra.features.backups.commands import print_report as printing
from orchestra.features.backups.commands.backup_flags import (
    S3_FLAGS,
    SCHEDULE_FLAGS,
    SERIES_FLAG,
    TARGET_FLAGS,
    reject_flags,
)
from orchestra.pb import ledger_v1_pb2 as pb

_POLL_SECONDS: Final = 1.0
# How long `backup now` waits for masters that restart, or elect a new leader.
_OUTAGE_SECONDS: Final = 120.0
_TIMEOUT_FLAG: Final = Flag("timeout", "How long to wait for the backup. 0 means no limit.", type="duration")
_AT_FLAG: Final = Flag(
    "at",
    "Use the last backup before this time: an age such as 7d or 36h, 2026-03-01T02:30:00Z, or a local time "
    "or date (default: the last good backup).",
)
_KEYS_STAY: Final = (
    "The keys that encrypt the data stay the same, so a copy of them that was made with the old password "
    "still reads old and new backups there. After such a leak, run `orchestra cluster rotate-secret-key`, "
    "and use a new destination."
)
_SETTING_FLAGS: Final = (
    Flag("password-file", "A file with the password that encrypts the backups. Keep a copy of it."),
    *S3_FLAGS,
    *SCHEDULE_FLAGS,
    Flag("volumes", "Save the data of all volumes.", type="bool", default=True),
    Flag("images", "Save the images in the cluster registry.", type="bool", default=True),
)


@contextmanager
def _explaining_old_masters() -> Iterator[None]:
    """Wraps the calls that masters of 0.7.0 lack."""
    try:
        yield
    except NotSupported:
        raise OrchestraError(
            "the masters are too old for this command: upgrade them, or see `orchestra snapshot --help`"
        ) from None


def _exit_code(problems: Iterable[pb.Problem]) -> int:
    return 0 if all(problem.is_warning for problem in problems) else 1


async def _status(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    if options.output not in ("", "json", "yaml"):
        raise UsageError("--output must be 'yaml' or 'json'")
    report = await session.client.backups.report(with_sources=True)
    if session.settings.is_namespace_explicit:
        chosen = [each for each in report.sources if each.namespace == session.settings.namespace]
        report.ClearField("sources")
        report.sources.extend(chosen)
    now = session.now_ns() // NS_PER_SECOND
    rows = [printing.source_row(each, now) for each in report.sources]
    if options.output:
        session.write(FORMATTERS[options.output](printing.report_data(report)))
    elif options.no_headers:
        session.write(plain_table(printing.COLUMNS, rows, headers=False))
    else:
        session.print_line(f"Backups: {printing.headline(report, now)}\n")
        session.write(plain_table(printing.COLUMNS, rows) if rows else "No persistent data.\n")
        if remarks := [*printing.problem_lines(report), *printing.note_lines(report)]:
            session.print_line("\n".join(["", *remarks]))
    return _exit_code(report.problems)


def _with_namespace(name: str, namespace: str) -> str:
    has_namespace = "/" in name and not name.startswith((".", "/", "~"))
    return name if has_namespace else f"{namespace}/{name}"


async def _now(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    accepted = [_with_namespace(name, session.settings.namespace) for name in options.accept]
    request = pb.BackUpRequest(accepted_sources=accepted, accepts_destination=options.accept_destination)
    before = await session.client.backups.report()
    ticket = (await session.client.backups.back_up(request)).ticket
    return await _wait_for_backup(session, ticket, before)


async def _enable(session: Session) -> int:
    setting = None
    if session.arguments:
        from orchestra.features.backups.commands.setting import read_setting

        setting = read_setting(session.single_argument("DESTINATION"), session.options, session.given_flags)
    else:
        needed = "a DESTINATION, since it replaces the whole setting"
        reject_flags(session.options, _SETTING_FLAGS, needed, session.given_flags)
    if not await coverage.confirm_coverage(session):
        return 0
    before = await session.client.backups.report()
    response = await session.client.backups.enable(setting)
    session.print_line(printable(f"Backups to {response.destination} are on."))
    session.warn_all([printable(f"warning: {each}") for each in response.warnings])
    return await _wait_for_backup(session, response.ticket, before)


async def _password(session: Session) -> int:
    from orchestra.features.backups.control import validation
    from orchestra.features.backups.control.credentials import load_password

    session.reject_arguments()
    options = session.options
    if not options.password_file:
        raise UsageError("--password-file is required: make one with `openssl rand -hex 24 >new-password`")
    request = pb.ChangePasswordRequest(password=load_password(options.password_file), series=options.series)
    if options.old_password_file:
        request.old_password = load_password(options.old_password_file)
    with _explaining_old_masters():
        before = await session.client.backups.report()
        if before.destination.startswith("/"):
            validation.check_password_is_outside(Path(before.destination), options.password_file, "--")
        response = await session.client.backups.change_password(request)
    if not response.ticket:
        session.print_line("This restored cluster now has the password of its backups, which stay paused.")
        return 0
    session.warn("The masters change the password. Keep the old one until that is complete.")
    await _wait_for_backup(session, response.ticket, before)
    session.warn_all([printable(f"warning: {each}") for each in response.warnings])
    if any(each.id == "backups/password" for each in (await session.client.backups.report()).problems):
        return 1
    session.print_line(
        printable(f"The password of this cluster's backups in {response.destination} is changed.")
    )
    session.print_line(_KEYS_STAY)
    return 0


async def _disable(session: Session) -> int:
    session.reject_arguments()
    destination = (await session.client.backups.disable()).destination
    remark = f"Those in {printable(destination)} stay." if destination else "Nothing was changed."
    session.print_line(f"Backups are off. {remark}")
    return 0


async def _list(session: Session) -> int:
    from orchestra.features.backups.commands.recovery import list_backups

    with _explaining_old_masters():
        return await list_backups(session)


async def _restore(session: Session) -> int:
    from orchestra.features.backups.commands.recovery import restore

    with _explaining_old_masters():
        return await restore(session)


async def _wait_for_backup(session: Session, ticket: int, before: pb.Report) -> int:
    """Follows the backup of a request, prints its result, and returns the exit code."""
    session.warn("The masters take a backup. It goes on if you interrupt this command.")
    try:
        async with asyncio.timeout(session.options.timeout or None):
            report = await _follow(session, ticket)
    except TimeoutError:
        raise OrchestraError("the backup has not ended in time: see `orchestra backup status`") from None
    # Data that began afresh is saved as it is now.
    code = _exit_code(each for each in report.problems if not each.id.startswith("backups/afresh/"))
    if report.last_name not in ("", before.last_name):
        remark = ", which is incomplete" if code else ""
        session.print_line(printable(f"Saved {report.destination}/{report.last_name}{remark}"))
    session.warn_all([*printing.problem_lines(report), *printing.note_lines(report)])
    return code


def _is_uploading(report: pb.Report) -> bool:
    """Whether an upload has outlasted its turn and goes on, which it does not while backups fail."""
    ids = [problem.id for problem in report.problems]
    return "backups/missed" not in ids and any(each.startswith("backups/unfinished/") for each in ids)


async def _follow(session: Session, ticket: int) -> pb.Report:
    """Prints the progress until a request has had its attempt and all uploads have ended."""
    shown = ""
    answered_at = time.monotonic()
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        try:
            report = await session.client.backups.report()
        except (Unavailable, DeadlineExceeded):
            if time.monotonic() > answered_at + _OUTAGE_SECONDS:
                raise
            continue
        answered_at = time.monotonic()
        if not report.destination or report.is_paused:
            raise OrchestraError("backups were turned off, or the master that leads now has no --backup-to")
        if report.answered_ticket >= ticket and not _is_uploading(report):
            return report
        text = printing.activity_text(report.activity)
        if text and text != shown:
            shown = text
            session.warn(f"  {text}")


COMMANDS = (
    Command(
        name="backup",
        summary="Turn scheduled backups on or off, show them, take one now, or restore from them. `orchestra "
        "snapshot` works with a file or a named destination.",
        usage="SUBCOMMAND [options]",
        examples="""
        orchestra backup enable /mnt/backups --password-file backup-password
        orchestra backup status
        orchestra backup restore photos --at 7d
        """,
        commands=(
            Command(
                name="backup enable",
                summary="Show what backups would save, and ask on a terminal. Then turn on scheduled backups "
                "to s3://BUCKET/FOLDER or to a folder that all masters share, and take one as `backup now` "
                "does. The files are read on this computer, and the cluster keeps the setting, which "
                "replaces any earlier one. Without arguments, resume the backups of a restored cluster.",
                usage="[DESTINATION --password-file FILE] [options]",
                flags=(
                    *_SETTING_FLAGS,
                    Flag("dry-run", "Only show what backups would save.", type="bool"),
                    Flag("yes", "Do not ask.", "y", type="bool"),
                    _TIMEOUT_FLAG,
                ),
                examples="""
                orchestra backup enable /mnt/backups --password-file backup-password --schedule @hourly
                orchestra backup enable s3://backups/home --password-file backup-password \\
                    --s3-endpoint https://nas.example:9000 --s3-credentials-file s3-credentials
                orchestra backup enable --dry-run
                orchestra backup enable
                """,
                run=_enable,
            ),
            Command(
                name="backup disable",
                summary="Turn off scheduled backups, and remove their setting. The stored backups stay.",
                examples="orchestra backup disable",
                run=_disable,
            ),
            Command(
                name="backup exclude",
                summary="Leave a claim, a folder or an application out of backups. The choice outranks "
                "annotations, and lasts as long as the namespace.",
                usage="NAME... [options]",
                examples="""
                orchestra backup exclude /mnt/movies
                orchestra backup exclude ./data/thumbnails -n photos
                orchestra backup exclude jellyfin
                """,
                run=partial(coverage.choose, includes=False),
            ),
            Command(
                name="backup include",
                summary="Add a claim, a folder or an application that backups leave out.",
                usage="NAME... [options]",
                examples="orchestra backup include /mnt/library",
                run=partial(coverage.choose, includes=True),
            ),
            Command(
                name="backup list",
                summary="List the backups of an application, a Compose project, a namespace or a volume. "
                "With a PATH, list the content of that folder, or the versions of that file.",
                usage="[NAME [PATH]] [--at=TIME]",
                flags=(
                    _AT_FLAG,
                    SERIES_FLAG,
                    NO_HEADERS,
                    Flag("output", "The output format: json or yaml.", "o"),
                ),
                examples="""
                orchestra backup list photos
                orchestra backup list photos albums --at 7d
                """,
                run=_list,
            ),
            Command(
                name="backup restore",
                summary="Restore the data of an application, a Compose project, a namespace or a volume, and "
                "its objects if it was deleted. With a PATH, restore only that file or folder, while the "
                "pods run. Whatever is replaced is kept. Without a NAME, restore all data that is lost.",
                usage="[NAME [PATH]] [--at=TIME] [--output=LOCAL]",
                flags=(
                    _AT_FLAG,
                    Flag(
                        "output",
                        "Write the files to this path on this computer instead, or print a file with -.",
                        "o",
                    ),
                    SERIES_FLAG,
                    *TARGET_FLAGS,
                ),
                examples="""
                orchestra backup restore photos --at 7d
                orchestra backup restore photos albums/a.jpg --at 7d
                orchestra backup restore photos albums --output .
                orchestra backup restore volume/data-db-0 -n shop
                """,
                run=_restore,
            ),
            Command(
                name="backup now",
                summary="Take a backup, and wait for it. The exit code is 0 if it is complete.",
                flags=(
                    Flag("accept", "The NAMESPACE/NAME of data that was emptied on purpose.", type="list"),
                    Flag(
                        "accept-destination",
                        "Use the destination as it is, although it has lost backups or its mount.",
                        type="bool",
                    ),
                    _TIMEOUT_FLAG,
                ),
                examples="orchestra backup now",
                run=_now,
            ),
            Command(
                name="backup password",
                summary="Change the password of all the cluster's stored backups, and take one as `backup "
                "now` does. The masters finish the change even after an interruption.",
                usage="--password-file FILE [options]",
                flags=(
                    Flag("password-file", "A file with the new password. Keep a copy of it."),
                    Flag("old-password-file", "A file with an earlier password that is replaced too."),
                    Flag("series", "Also change this series, which no cluster writes any more.", type="list"),
                    _TIMEOUT_FLAG,
                ),
                examples="orchestra backup password --password-file new-password",
                run=_password,
            ),
            Command(
                name="backup status",
                summary="List all persistent data with its last good backup, or why it has none. The exit "
                "code is 1 if backups fail, or the newest is incomplete.",
                flags=(NO_HEADERS, Flag("output", "The output format: json or yaml.", "o")),
                examples="orchestra backup status",
                run=_status,
            ),
        ),
    ),
)
