"""Validates the values of the masters' `--backup-*` flags, and those of `orchestra backup enable`.

The functions raise UsageError. `prefix` begins a flag's name in the message: "--backup-" or "--".
"""

import re
import time
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.errors import UsageError
from orchestra.features.backups.control.settings import BucketAddress, Location, Periods

if TYPE_CHECKING:
    from orchestra.objects.schedules import Schedule


def parse_location(text: str, endpoint: str, region: str) -> Location:
    """Returns a folder or a bucket's address. No error quotes the text, which may hold a password."""
    if "://" not in text:
        return Path(text)
    match = re.fullmatch(r"s3://(\w[\w.-]*)((?:/\w[\w.-]*)*)/?", text, re.ASCII)
    if match is None:
        raise UsageError('backups are in a folder, or in s3://BUCKET/FOLDER of letters, digits and "._-/"')
    url = re.fullmatch(r"https?://(?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?/?", endpoint)
    if url is None or int(url[1] or 0) > 65535:
        raise UsageError("s3:// needs --s3-endpoint https://HOST[:PORT], without a user or a path")
    if not re.fullmatch(r"[\w.-]+", region, re.ASCII):
        raise UsageError("--s3-region takes a name such as eu-west-1")
    return BucketAddress(
        endpoint=endpoint.removesuffix("/"),
        bucket=match[1],
        prefix=f"{match[2]}/".removeprefix("/"),
        region=region,
    )


def parse_backup_schedule(text: str, zone: str, prefix: str) -> "Schedule":
    from orchestra.objects.schedules import parse_schedule, parse_zone

    try:
        parse_zone(zone or "UTC")
    except ValueError as error:
        raise UsageError(f"{prefix}time-zone: {error}") from None
    try:
        schedule = parse_schedule(text, zone)
    except ValueError as error:
        raise UsageError(f"{prefix}schedule: {error}") from None
    if schedule.next_after(int(time.time())) is None:
        raise UsageError(f'{prefix}schedule: "{text}" never comes')
    return schedule


def check_retention(keep: int, periods: Periods, keep_deleted_seconds: float, prefix: str) -> None:
    if keep < 0:
        raise UsageError(f"{prefix}keep must not be negative; 0 keeps all")
    if min(periods) < 0:
        raise UsageError(f"{prefix}keep-weekly and {prefix}keep-monthly must not be negative")
    if any(periods) and not keep:
        raise UsageError(f"{prefix}keep 0 keeps all backups, so it takes no number of weeks or months")
    if keep_deleted_seconds < 0:
        raise UsageError(f"{prefix}keep-deleted must not be negative")


def check_keys_are_outside(folder: Path, key_file: Path) -> None:
    """Refuses a folder with the master's keys, with which its readers could decrypt the backups' Secrets."""
    if key_file.absolute().is_relative_to(folder):
        raise UsageError(f"{folder} holds the master's keys: name a folder without them for the backups")


def check_password_is_outside(folder: Path, password_file: str, prefix: str) -> None:
    if password_file and Path(password_file).resolve().is_relative_to(folder.resolve()):
        raise UsageError(f"{prefix}password-file is in {folder}, among the backups: keep it elsewhere")
