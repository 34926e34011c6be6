"""Formats the listings of `orchestra backup list`, and the progress of a restore."""

import stat
from collections.abc import Sequence

from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tabs import printable
from orchestra.features.backups.commands.print_report import time_text
from orchestra.objects.printers.ages import human_duration
from orchestra.pb import recovery_v1_pb2 as pb

Table = tuple[Sequence[str], list[list[str]]]


def step_text(step: pb.Step) -> str:
    text = printable(step.text)
    if step.total_bytes:
        return f"{text}: {size_text(step.done_bytes)} of {size_text(step.total_bytes)}"
    return text


def source_table(listing: pb.Listing) -> Table:
    rows = []
    for source in listing.sources:
        versions = source.versions
        chosen = next((each for each in versions if each.is_chosen), versions[-1])
        names = source.namespace, printable(source.title), source.type
        times = time_text(versions[0].taken), time_text(chosen.taken)
        rows.append([*names, str(len(versions)), *times, size_text(chosen.size)])
    return ("NAMESPACE", "NAME", "TYPE", "BACKUPS", "OLDEST", "LAST GOOD", "SIZE"), rows


def version_table(listing: pb.Listing, now: int) -> Table:
    rows = [
        [
            source.namespace,
            printable(source.title),
            time_text(each.taken),
            human_duration(max(now - each.taken, 0)),
            size_text(each.size),
            each.series,
            f"{each.state} (chosen)" if each.is_chosen else each.state,
        ]
        for source in listing.sources
        for each in source.versions
    ]
    return ("NAMESPACE", "NAME", "TAKEN", "AGE", "SIZE", "SERIES", "STATE"), rows


def file_table(listing: pb.Listing) -> Table:
    rows = [
        [
            printable(source.title),
            time_text(version.taken),
            stat.filemode(file.mode),
            size_text(file.size) if stat.S_ISREG(file.mode) else "-",
            time_text(file.modified),
            printable(_path_text(file)) + ("/" if stat.S_ISDIR(file.mode) else ""),
        ]
        for source in listing.sources
        for version in source.versions
        for file in version.files
    ]
    return ("NAME", "BACKUP", "MODE", "SIZE", "MODIFIED", "PATH"), rows


def _path_text(file: pb.File) -> str:
    return file.path.decode(errors="backslashreplace")


def listing_data(listing: pb.Listing) -> dict[str, object]:
    """Returns a listing for JSON and YAML."""
    items = [
        {
            **{name: getattr(source, name) for name in ("namespace", "name", "title", "type")},
            "backups": list(map(_version_data, source.versions)),
        }
        for source in listing.sources
    ]
    return {"items": items}


def _version_data(version: pb.Version) -> dict[str, object]:
    files = [
        {
            "path": _path_text(each),
            "mode": stat.filemode(each.mode),
            "size": each.size,
            "modified": time_text(each.modified),
        }
        for each in version.files
    ]
    return {
        "taken": time_text(version.taken),
        "series": version.series,
        "size": version.size,
        "state": version.state,
        "chosen": version.is_chosen,
        **({"files": files} if files else {}),
    }
