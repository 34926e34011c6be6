"""The settings of scheduled backups: when they are taken, where they go, and how many are kept."""

import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from orchestra.features.backups.control.credentials import S3Credentials
    from orchestra.features.backups.control.s3.line import Line
    from orchestra.objects.schedules import Schedule


def _new_line() -> "Line":
    from orchestra.features.backups.control.s3.line import Line

    return Line()


@dataclass(frozen=True, slots=True)
class BucketAddress:
    """A folder in an S3-like store, and how to connect to it."""

    # The store's URL, such as https://s3.eu-west-1.amazonaws.com.
    endpoint: str
    bucket: str
    # The folder within the bucket. It is empty or ends in a slash.
    prefix: str
    region: str
    # The file with the credentials, or "" to take them from the environment.
    credentials_file: str = ""
    # The file with the certificate authorities to trust, or "" for the machine's own.
    ca_file: str = ""
    # A stored setting has these in place of the two files. The authorities are PEM.
    credentials: "S3Credentials | None" = None
    authorities: str = ""
    line: "Line" = field(default_factory=_new_line, compare=False, repr=False)

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")


Location = Path | BucketAddress


class Periods(NamedTuple):
    """For how many weeks and months the first backup of each is kept, besides the newest backups."""

    weeks: int = 0
    months: int = 0


KEEP = 7
KEEP_PERIODS = Periods(weeks=5, months=6)
KEEP_DELETED_SECONDS = 30 * 86400


def looks_like_address(path: str) -> bool:
    """Whether a path begins like `s3:/x`, `user@host:dir`, `//nas/share`, `~/x` or `$HOME/x`."""
    return bool(re.match(r"[^/]*:|[~$\\]|//|s3//", path))


@dataclass(frozen=True, slots=True)
class PasswordChange:
    """An unfinished change of the password, as in `BackupSetting`."""

    old_passwords: tuple[str, ...] = field(repr=False)
    other_series: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """The schedule, the location and the retention of backups."""

    schedule: "Schedule"
    location: Location
    # How many scheduled backups are kept. 0 keeps all.
    keep: int
    # Whether a backup also holds the images in Orchestra's own registry, and the data of persistent volumes.
    images: bool = False
    volumes: bool = False
    # The file with the password of the restic repositories. With one, the cluster's keys are saved in such a
    # repository, and so are the volumes. With "", each backup's file has a full copy of the volumes.
    password_file: str = ""
    # How long the last good backup of deleted or replaced data stays.
    keep_deleted_seconds: int = KEEP_DELETED_SECONDS
    # A stored setting always has this, in place of `password_file`.
    password: str = field(default="", repr=False)
    keep_periods: Periods = field(default_factory=Periods)
    password_change: PasswordChange | None = None

    @property
    def has_password(self) -> bool:
        return bool(self.password or self.password_file)

    @property
    def is_stored(self) -> bool:
        """Whether the settings come from `orchestra backup enable`, and not from the master's flags."""
        return bool(self.password)
