"""When backups are taken, and where they go."""

from dataclasses import dataclass
from pathlib import Path

from orchestra.objects.schedules import Schedule


@dataclass(frozen=True, slots=True)
class BucketAddress:
    """A folder in an S3-like store. prefix: empty, or with a slash at its end.

    credentials_file: "" for the environment's credentials. ca_file: "" for the machine's authorities.
    """

    endpoint: str
    bucket: str
    prefix: str
    region: str
    credentials_file: str = ""
    ca_file: str = ""

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")


Location = Path | BucketAddress


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """keep: how many backups stay; 0 for all."""

    schedule: Schedule
    location: Location
    keep: int
