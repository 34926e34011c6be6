"""Builds the setting of `orchestra backup enable` from its flags, and from the files that they name."""

import re
from collections.abc import Container
from pathlib import Path
from types import SimpleNamespace
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.features.backups.commands.backup_flags import S3_FLAGS, location_of, periods_of, reject_flags
from orchestra.features.backups.control import validation
from orchestra.features.backups.control.credentials import load_credentials, load_password
from orchestra.features.backups.control.settings import Periods
from orchestra.pb.ledger_v1_pb2 import BackupSetting

_CERTIFICATE: Final = rb"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----"
_CA_FILE_BYTES_MAX: Final = 1 << 20


def read_setting(destination: str, options: SimpleNamespace, given_flags: Container[str]) -> BackupSetting:
    """Returns the setting, which the leader has yet to validate. Raises: OrchestraError."""
    location = location_of(destination, options)
    if not options.password_file:
        raise UsageError(
            "--password-file is required. Make one with `openssl rand -hex 24 >backup-password`, and keep a "
            "copy outside the cluster: without it, nobody can read the backups"
        )
    periods = periods_of(Periods(options.keep_weekly, options.keep_monthly), given_flags)
    validation.check_retention(options.keep, periods, options.keep_deleted, "--")
    setting = BackupSetting(
        destination=destination,
        password=load_password(options.password_file),
        schedule=options.schedule,
        time_zone=options.time_zone,
        keep=options.keep,
        keep_weekly=periods.weeks,
        keep_monthly=periods.months,
        keep_deleted_seconds=int(options.keep_deleted),
        volumes=options.volumes,
        images=options.images,
    )
    if isinstance(location, Path):
        reject_flags(options, S3_FLAGS, "the destination s3://BUCKET/FOLDER", given_flags)
        if location.is_absolute():
            validation.check_password_is_outside(location, options.password_file, "--")
        return setting
    credentials = load_credentials(location.credentials_file)
    setting.s3_endpoint = location.endpoint
    setting.s3_region = location.region
    setting.s3_access_key = credentials.access_key
    setting.s3_secret_key = credentials.secret_key
    setting.s3_session_token = credentials.token
    if location.ca_file:
        setting.s3_authorities = _read_certificates(location.ca_file)
    return setting


def _read_certificates(file: str) -> str:
    """Returns only the certificates of a PEM file, which may also have a private key."""
    try:
        with Path(file).open("rb") as reader:
            certificates = re.findall(_CERTIFICATE, reader.read(_CA_FILE_BYTES_MAX))
    except OSError as error:
        raise OrchestraError(f"--s3-ca-file: cannot read {file} ({error.strerror})") from error
    if not certificates:
        raise OrchestraError(f"--s3-ca-file: {file} is no file with a certificate")
    return b"\n".join(certificates).decode()
