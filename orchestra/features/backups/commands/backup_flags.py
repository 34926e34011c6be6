"""The flags of `orchestra master` for scheduled backups of the cluster.

S3_FLAGS describe an S3-compatible object store. Other commands that handle backups use them too.
"""

from collections.abc import Container
from dataclasses import replace
from pathlib import Path
from typing import Any

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.features.backups.control.settings import (
    KEEP,
    KEEP_DELETED_SECONDS,
    KEEP_PERIODS,
    BackupSettings,
    Location,
    Periods,
    looks_like_address,
)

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
MISSING_IMAGES_FLAG = Flag(
    "allow-missing-images", "Restore the cluster although some of its saved images are lost.", type="bool"
)
CHOICE_FLAGS = (
    Flag(
        "at",
        "Use the folder's last backup before this time: 2026-03-01T02:30:00Z, a local time or date, or an "
        "age such as 36h or 7d (default: the newest backup).",
    ),
    SERIES_FLAG,
)
PASSWORD_FLAG = Flag(
    "password-file",
    "A file with the backups' password. It opens the whole backup.",
)
# The flags of the commands that restore into a running cluster.
TARGET_FLAGS = (
    Flag("to-namespace", "Restore into this namespace instead of the original one."),
    Flag(
        "allow-empty",
        "Create a claim, or move a workload from a lost node, even if the backup lacks its data.",
        type="bool",
    ),
    Flag("storage-class", "The StorageClass of the claims that are created (default: that in the backup)."),
    Flag(
        "force",
        "A restore deletes the pods that use the volume. Allow that even for pods that no "
        "controller would recreate. For a folder that you name: also restore it if its disk is not mounted, "
        "or if it has moved.",
        type="bool",
    ),
    Flag(
        "to",
        "The node that gets the data (default: the volume's own node, or if that no longer "
        "exists, another that can run its pods).",
    ),
)
# The flags of `orchestra backup enable` that a master has with the prefix "backup-".
SCHEDULE_FLAGS = (
    Flag("schedule", 'When to back up: "30 2 * * *", @hourly or "@every 6h".', default="@daily"),
    Flag("time-zone", "The time zone of the backups' schedule, such as Europe/Berlin (default: UTC)."),
    Flag(
        "keep",
        "How many scheduled backups to keep; 0 keeps all. If it is given, weekly and monthly ones are kept "
        "only if their flags are given too.",
        type="int",
        default=KEEP,
    ),
    Flag(
        "keep-weekly",
        "Also keep the first backup of this many weeks.",
        type="int",
        default=KEEP_PERIODS.weeks,
    ),
    Flag(
        "keep-monthly",
        "Also keep the first backup of this many months.",
        type="int",
        default=KEEP_PERIODS.months,
    ),
    Flag(
        "keep-deleted",
        "How long the last good backup of deleted or replaced data stays.",
        type="duration",
        default=float(KEEP_DELETED_SECONDS),
    ),
)
FLAGS = (
    Flag(
        "backup-to",
        "Where scheduled backups go: a folder, or s3://BUCKET/FOLDER (default: as `orchestra backup enable` "
        "has set).",
    ),
    *(flag._replace(name=f"backup-{flag.name}") for flag in SCHEDULE_FLAGS),
    Flag("backup-images", "Scheduled backups also hold the images in the cluster registry.", type="bool"),
    Flag("backup-volumes", "Scheduled backups also hold the data of all volumes.", type="bool"),
    Flag(
        "backup-password-file",
        "A file with a password. With it, restic saves the cluster's keys and the volumes: encrypted, and "
        "only what has changed.",
    ),
    *S3_FLAGS,
)


def periods_of(flagged: Periods, given_flags: Container[str], prefix: str = "") -> Periods:
    """Returns what --keep-weekly and --keep-monthly keep. Their defaults hold only without --keep."""
    if f"{prefix}keep" not in given_flags:
        return flagged
    return Periods(
        flagged.weeks if f"{prefix}keep-weekly" in given_flags else 0,
        flagged.months if f"{prefix}keep-monthly" in given_flags else 0,
    )


def backup_settings(options: Any, given_flags: Container[str]) -> BackupSettings | None:
    """Returns the settings that the flags describe, or None without --backup-to. Raises: OrchestraError."""
    if not options.backup_to:
        reject_flags(options, FLAGS, "--backup-to, a folder or s3://BUCKET/FOLDER")
        return None
    from orchestra.features.backups.control import validation

    flagged = Periods(options.backup_keep_weekly, options.backup_keep_monthly)
    periods = periods_of(flagged, given_flags, "backup-")
    validation.check_retention(options.backup_keep, periods, options.backup_keep_deleted, "--backup-")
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
        reject_flags(options, S3_FLAGS, "--backup-to s3://BUCKET/FOLDER")
        location = location.absolute()
        validation.check_keys_are_outside(location, Path(options.key_file or options.data_dir))
        validation.check_password_is_outside(location, password_file, "--backup-")
    elif not location.credentials_file:
        from orchestra.features.backups.control.credentials import load_credentials

        # The credentials must then come from the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Fail
        # now if they are missing, because they cannot be added while the master runs.
        load_credentials(file="")
    return BackupSettings(
        validation.parse_backup_schedule(options.backup_schedule, options.backup_time_zone, "--backup-"),
        location,
        options.backup_keep,
        options.backup_images,
        options.backup_volumes,
        password_file,
        int(options.backup_keep_deleted),
        keep_periods=periods,
    )


def reject_flags(options: Any, flags: tuple[Flag, ...], needed: str, given: Container[str] = ()) -> None:
    """Raises UsageError if a flag differs from its default, or is `given` with any value but an empty one.

    `needed` names what they all require.
    """
    for flag in flags:
        value = getattr(options, flag.attribute)
        if value != flag.default_value or (value and flag.name in given):
            raise UsageError(f"--{flag.name} needs {needed}")


def location_of(text: str, options: Any) -> Location:
    """Returns the folder or the S3 location that a text names. `options` has the values of S3_FLAGS.

    Raises: UsageError.
    """
    from orchestra.features.backups.control.validation import parse_location

    location = parse_location(text, options.s3_endpoint, options.s3_region)
    if isinstance(location, Path):
        return location
    return replace(location, credentials_file=options.s3_credentials_file, ca_file=options.s3_ca_file)
