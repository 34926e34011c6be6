"""Lists all persistent data with its last good backup, or with the reason why it has none."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestra.features.backups.control.ledger import entries, mounts, turns
from orchestra.features.backups.control.ledger.problems import (
    REMEMBERED_SECONDS,
    restore_command,
    shrinkage,
    time_text,
)
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.features.backups.model.claim_sources import UNREADABLE
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.volumes.backups import DataSource
from orchestra.pb.ledger_v1_pb2 import Activity, Ledger, Source, SourceReport

_PENDING: Final = "Pending", "the next backup will have it"


def source_reports(
    inventory: Sequence[DataSource],
    ledger: Ledger,
    settings: BackupSettings | None,
    activity: Activity | None,
    now: int,
    afresh: Mapping[str, bool],
    *,
    is_paused: bool = False,
) -> list[SourceReport]:
    """Returns a row for each source that exists, and for each deleted one that still has a backup.

    `afresh` is from `inheritance.examine`.
    """
    matched = entries.match(ledger, [data.saved for data in inventory])
    rows = []
    for data in inventory:
        source = matched.get(data.saved, Source())
        row = _row(ledger, source, entries.name_of(data.saved), data)
        if why := data.left_out or ("backups are paused" if is_paused else _why_off(settings)):
            row.state = "LeftOut"
            row.reason = why
        elif activity is not None and activity.source == entries.name_of(data.saved):
            row.state = "Saving"
        elif ledger.failure.startswith(entries.ALL_ARE_GONE):
            row.state = "Failed"
            row.reason = entries.ALL_ARE_GONE
        elif afresh.get(entries.name_of(data.saved)):
            row.state = "Emptied"
            row.reason = "it began empty, and an earlier series has its data"
        elif entries.name_of(data.saved) in afresh and entries.is_emptied(source):
            row.state, row.reason = _PENDING
        else:
            row.state, row.reason = _state(source, data, now)
        excludes = data.folder.excludes if data.folder else data.excludes
        if excludes and row.state in ("Saved", "Saving", "Pending"):
            row.reason = f"{row.reason}, without {', '.join(excludes)}".removeprefix(", ")
        rows.append(row)
    listed = set(map(entries.saved_as, matched.values()))
    for source in ledger.sources:
        if source.copies and entries.saved_as(source) not in listed:
            row = _row(ledger, source, entries.name_of(source), source)
            row.state = "Gone"
            row.reason = f"{restore_command(source)} restores it"
            if settings is not None and settings.keep:
                until = time_text((source.gone_since or now) + settings.keep_deleted_seconds)
                row.reason += f" until {until.partition('T')[0]}"
            rows.append(row)
    return sorted(rows, key=lambda row: (row.namespace, row.name))


def _row(ledger: Ledger, source: Source, full_name: str, about: DataSource | Source) -> SourceReport:
    namespace, _, name = full_name.partition("/")
    row = SourceReport(
        namespace=namespace,
        name=name,
        title=about.title or name,
        type=about.type,
        description=about.description,
        node=about.node,
    )
    if ledger.failure.startswith(entries.ALL_ARE_GONE):
        return row
    if good := entries.last_good(source):
        row.good_name = Backup(good.taken, ledger.series).name
        row.good_time = good.taken
        row.good_size = good.size
    elif old := next((each for each in ledger.inherited if entries.name_of(each.source) == full_name), None):
        row.good_name = Backup(old.taken, old.series).name
        row.good_time = old.taken
        row.good_size = old.size
    return row


def _why_off(settings: BackupSettings | None) -> str:
    if settings is None:
        return "backups are off"
    if settings.volumes:
        return ""
    return "backups have --volumes=false" if settings.is_stored else "--backup-volumes is off"


def _how_to_include(settings: BackupSettings | None) -> str:
    if settings is None:
        return "Turn them on with `orchestra backup enable`."
    if settings.is_stored:
        return "Repeat `orchestra backup enable DESTINATION` without that flag."
    return "Give the masters --backup-volumes."


def _state(source: Source, data: DataSource, now: int) -> tuple[str, str]:
    if source.is_unfinished:
        return "Unfinished", source.error
    if source.error:
        wait = human_duration(max(turns.retry_time(source, now) - now, 0))
        return "Failed", f"{source.error} (next attempt in {wait})"
    if source.HasField("damage"):
        return "Damaged", source.damage.text
    if not source.copies or source.gone_since or source.volume != data.saved.volume:
        return _PENDING
    if entries.is_emptied(source):
        return "Emptied", f"it {shrinkage(source)}"
    flaw = source.copies[-1].flaw
    return ("Flawed", f"its newest backup {flaw}") if flaw else ("Saved", "")


def _in_words(namespace: str, source: DataSource | Source) -> str:
    return f"{namespace}/{source.title}" if source.type == "volume" else f"{source.title} in {namespace}"


def notes(
    inventory: Sequence[DataSource], ledger: Ledger, settings: BackupSettings | None, masters: int, now: int
) -> Iterator[str]:
    """Yields what the owner should know, but need not be told about at once."""
    included = sorted({_in_words(data.saved.namespace, data) for data in inventory if not data.left_out})
    why = _why_off(settings)
    if included and why:
        names = abbreviate_names(included)
        yield f"The data of {names} is not backed up, because {why}. {_how_to_include(settings)}"
    if settings is None:
        return
    unreadable = [
        _in_words(each.saved.namespace, each) for each in inventory if each.left_out.startswith(UNREADABLE)
    ]
    if unreadable and not why:
        yield f"Backups cannot save {abbreviate_names(unreadable)}: `orchestra backup status` says why."
    repaired = [each for each in ledger.sources if now < each.repaired + REMEMBERED_SECONDS]
    sound = [_in_words(each.namespace, each) for each in repaired if not each.HasField("damage")]
    if names := abbreviate_names(sound):
        yield f"Backups of {names} were damaged, and are sound again. Check the destination's disk."
    destination = ledger.destination
    if masters > 1 and mounts.is_local(destination):
        yield (
            f"Backups are on a disk of master {destination.master}, where a leader on another machine will "
            "not find them. Use a shared mount or a bucket."
        )
    elif destination.shares_disk_with_store:
        yield "Backups are on the same disk as the master's data, and would be lost with it."
