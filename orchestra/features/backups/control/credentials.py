"""Loads the S3 credentials of the backups' destination, and the password of the backups' restic repositories.

The credentials come from a file or from the environment. Unlike AWS' own libraries, this module never queries
an instance metadata service.
"""

import os
import re
from dataclasses import dataclass, field
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.objects.syntax.encodings import decode_file

_NAMES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
# Only this many bytes of a credentials file are read.
_FILE_BYTES_MAX = 1 << 16


@dataclass(frozen=True, slots=True)
class S3Credentials:
    """The keys that sign requests to an S3-like store."""

    access_key: str
    secret_key: str = field(repr=False)
    # The session token, which only temporary credentials have.
    token: str = field(repr=False)


def load_credentials(file: str) -> S3Credentials:
    """Reads credentials from `file`, or from the environment if that is "".

    Raises: OrchestraError, whose message contains none of the values.
    """
    values = _read_variables(Path(file)) if file else os.environ
    access_key, secret_key, token = (values.get(name, "").strip() for name in _NAMES)
    if not (access_key and secret_key):
        raise OrchestraError(
            f"{file}: needs the lines {_NAMES[0]}=... and {_NAMES[1]}=..."
            if file
            else f"s3:// needs credentials: set --s3-credentials-file, or ${_NAMES[0]} and ${_NAMES[1]}"
        )
    return S3Credentials(access_key, secret_key, token)


def load_password(file: str) -> str:
    """Reads a password as `restic --password-file` does. Raises: OrchestraError."""
    try:
        with Path(file).open("rb") as reader:
            password = decode_file(reader.read(_FILE_BYTES_MAX), file).strip()
    except OSError as error:
        raise OrchestraError(f"{file}: cannot read the backups' password ({error.strerror})") from error
    if not password or not password.isprintable():
        raise OrchestraError(f"{file}: needs the backups' password, as one line of text")
    return password


def _read_variables(path: Path) -> dict[str, str]:
    """Reads the NAME=VALUE lines of a `.env` file, or of the profile `default` in an AWS credentials file."""
    try:
        with path.open("rb") as file:
            lines = decode_file(file.read(_FILE_BYTES_MAX), str(path)).splitlines()
    except OSError as error:
        raise OrchestraError(f"{path}: cannot read the S3 credentials ({error.strerror})") from error
    values = {}
    profile = "[default]"
    for line in map(str.strip, lines):
        if line.startswith("["):
            profile = line
        elif profile == "[default]":
            match = re.fullmatch(r"(?:export )?(\w+)\s*=\s*(.*)", line)
            if match:
                values[match[1].upper()] = match[2].strip("\"'")
    return values
