"""The flags of `orchestra master` for scheduled backups of the cluster.

S3_FLAGS describe an S3-compatible object store. Other commands that handle backups use them too.
"""

import re
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.master.backups.settings import (
    KEEP_DELETED_SECONDS,
    BackupSettings,
    BucketAddress,
    Location,
    looks_like_address,
)

if TYPE_CHECKING:
    from orchestra.objects.schedules import Schedule

S3_FLAGS = (
    Flag(
        "s3-endpoint", "For backups in s3://: the object store, such as https://s3.eu-west-1.amazonaws.com."
    ),
    Flag("s3-region", "The region of the bucket.", default="us-east-1"),
    Flag(
        "s3-credentials-file",
        "A file with the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=... "
        "(default: the environment).",
    ),
    Flag("s3-ca-file", "The certificate authorities of --s3-endpoint (PEM; default: the machine's)."),
)
# The flags with which the commands that restore choose a scheduled backup, and open its restic repositories.
SERIES_FLAG = Flag(
    "series", "If the folder has backups of several clusters: the ID in the names of one's files."
)
CHOICE_FLAGS = (
    Flag(
        "at",
        "Use the folder's last backup before this time: 2026-03-01T02:30:00Z, a local time or date, or an "
        "age such as 36h (default: the newest backup).",
    ),
    SERIES_FLAG,
)
PASSWORD_FLAG = Flag(
    "password-file",
    "A file with the password of the masters' --backup-password-file. It opens the whole backup.",
)
FLAGS = (
    Flag("backup-to", "Where scheduled backups go: a folder, or s3://BUCKET/FOLDER (default: no backups)."),
    Flag("backup-schedule", 'When to back up: "30 2 * * *", @hourly or "@every 6h".', default="@daily"),
    Flag("backup-time-zone", "The time zone of --backup-schedule, such as Europe/Berlin (default: UTC)."),
    Flag("backup-keep", "How many scheduled backups to keep; 0 keeps all.", type="int", default=7),
    Flag(
        "backup-keep-deleted",
        "How long the last good backup of deleted or replaced data stays.",
        type="duration",
        default=float(KEEP_DELETED_SECONDS),
    ),
    Flag("backup-images", "Scheduled backups also hold the images in the masters' registry.", type="bool"),
    Flag("backup-volumes", "Scheduled backups also hold the data of all volumes.", type="bool"),
    Flag(
        "backup-password-file",
        "A file with a password. With it, restic saves the cluster's keys and the volumes: encrypted, and "
        "only what has changed.",
    ),
    *S3_FLAGS,
)


def backup_settings(options: Any) -> BackupSettings | None:
    """Returns the settings that the flags describe, or None without --backup-to. Raises: OrchestraError."""
    if not options.backup_to:
        _reject_flags(options, FLAGS, "--backup-to, a folder or s3://BUCKET/FOLDER")
        return None
    if options.backup_keep < 0:
        raise UsageError("--backup-keep must not be negative; 0 keeps all")
    if options.backup_keep_deleted < 0:
        raise UsageError("--backup-keep-deleted must not be negative")
    location = location_of(options.backup_to, options)
    # The file is read for each backup. A missing file must not keep the master from starting, or from backing
    # up its store.
    password_file = str(Path(options.backup_password_file).absolute()) if options.backup_password_file else ""
    if isinstance(location, Path):
        # A master that has used such a folder before must still start. `orchestra status` then warns.
        if looks_like_address(options.backup_to) and not location.is_dir():
            raise UsageError(
                "--backup-to takes a folder's path, without ~ or variables, or s3://BUCKET/FOLDER. Mount "
                "another machine's folder first, and reach B2 and the like through --s3-endpoint"
            )
        _reject_flags(options, S3_FLAGS, "--backup-to s3://BUCKET/FOLDER")
        location = location.absolute()
        # Anyone who can read the backup folder could decrypt the backups' Secrets if it also had the master's
        # encryption keys. The keys are in --key-file, which by default is in the data directory.
        if Path(options.key_file or options.data_dir).absolute().is_relative_to(location):
            raise UsageError(f"--backup-to: {location} holds the master's keys: name a folder without them")
        if password_file and Path(password_file).resolve().is_relative_to(location.resolve()):
            raise UsageError(f"--backup-password-file is in {location}, among the backups: keep it elsewhere")
    elif not location.credentials_file:
        from orchestra.master.backups.credentials import load_credentials

        # The credentials must then come from the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Fail
        # now if they are missing, because they cannot be added while the master runs.
        load_credentials(file="")
    return BackupSettings(
        _schedule(options),
        location,
        options.backup_keep,
        options.backup_images,
        options.backup_volumes,
        password_file,
        int(options.backup_keep_deleted),
    )


def _reject_flags(options: Any, flags: tuple[Flag, ...], needed: str) -> None:
    """Raises UsageError if a flag differs from its default. `needed` names the flag that they all require."""
    for flag in flags:
        if getattr(options, flag.attribute) != flag.default_value:
            raise UsageError(f"--{flag.name} needs {needed}")


def _schedule(options: Any) -> "Schedule":
    from orchestra.objects.schedules import parse_schedule, parse_zone

    try:
        parse_zone(options.backup_time_zone or "UTC")
    except ValueError as error:
        raise UsageError(f"--backup-time-zone: {error}") from None
    try:
        schedule = parse_schedule(options.backup_schedule, options.backup_time_zone)
    except ValueError as error:
        raise UsageError(f"--backup-schedule: {error}") from None
    if schedule.next_after(int(time.time())) is None:
        raise UsageError(f'--backup-schedule: "{options.backup_schedule}" never comes')
    return schedule


def location_of(text: str, options: Any) -> Location:
    """Returns the folder or the S3 location that a text names. `options` has the values of S3_FLAGS.

    Raises: UsageError. The message does not quote the text, which may hold a password.
    """
    if "://" not in text:
        return Path(text)
    match = re.fullmatch(r"s3://(\w[\w.-]*)((?:/\w[\w.-]*)*)/?", text, re.ASCII)
    if match is None:
        raise UsageError('backups are in a folder, or in s3://BUCKET/FOLDER of letters, digits and "._-/"')
    endpoint = re.fullmatch(r"https?://(?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?/?", options.s3_endpoint)
    if endpoint is None or int(endpoint[1] or 0) > 65535:
        raise UsageError("s3:// needs --s3-endpoint https://HOST[:PORT], without a user or a path")
    if not re.fullmatch(r"[\w.-]+", options.s3_region, re.ASCII):
        raise UsageError("--s3-region takes a name such as eu-west-1")
    return BucketAddress(
        endpoint=options.s3_endpoint.removesuffix("/"),
        bucket=match[1],
        prefix=f"{match[2]}/".removeprefix("/"),
        region=options.s3_region,
        credentials_file=options.s3_credentials_file,
        ca_file=options.s3_ca_file,
    )
