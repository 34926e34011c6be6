"""Downloads the locked packages from conda-forge. Their hashes make any mirror safe to use."""

from __future__ import annotations

import base64
import hashlib
import os
import re
import urllib.error
import urllib.request
from collections.abc import Iterable
from http.client import HTTPException
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

from orchestra.locked import rows

CHANNEL_VARIABLE: Final = "ORCHESTRA_CONDA_CHANNEL"
DEFAULT_CHANNEL: Final = "https://conda.anaconda.org/conda-forge"
# The folder of a Python's installation that has the packages from which it was unpacked, as in conda.
PACKAGES_FOLDER: Final = "pkgs"
_SILENCE_SECONDS: Final = 15
_ATTEMPTS: Final = 3
_PACKAGE_BYTES_MAX: Final = 256 << 20


class DownloadError(Exception):
    """A package cannot be downloaded, or is not the locked one."""


class CondaPackage(NamedTuple):
    # The file's path below a channel's URL, such as "linux-64/python-3.13.1-0_cp313.conda".
    path: str
    sha256: str

    @property
    def file_name(self) -> str:
        return self.path.rpartition("/")[2]


def packages_for(text: str, arch: str) -> list[CondaPackage]:
    """Returns an architecture's packages, given the text of `python.txt` or `restic.txt`."""
    return [CondaPackage(path, sha256) for row_arch, path, sha256 in rows(text) if row_arch == arch]


def python_version(packages: Iterable[CondaPackage]) -> tuple[int, ...]:
    """Returns the (major, minor) version of the Python among the packages."""
    matches = (re.match(r"python-(\d+)\.(\d+)\.", each.file_name) for each in packages)
    return next((int(match[1]), int(match[2])) for match in matches if match)


def download(packages: Iterable[CondaPackage], folder: Path, copies: Path | None = None) -> None:
    """Saves the packages in a new folder. `copies` is a folder that may have them already.

    Raises: DownloadError, OSError.
    """
    channel = (os.environ.get(CHANNEL_VARIABLE) or DEFAULT_CHANNEL).rstrip("/")
    folder.mkdir(parents=True)
    for package in packages:
        if copies is not None and (copies / package.file_name).is_file():
            content = (copies / package.file_name).read_bytes()
        else:
            content = _get(f"{channel}/{package.path}")
        if hashlib.sha256(content).hexdigest() != package.sha256:
            raise DownloadError(f"{package.file_name} has the wrong checksum")
        (folder / package.file_name).write_bytes(content)


def _get(url: str) -> bytes:
    try:
        request = _request(url)
    except ValueError:
        raise DownloadError(f"{CHANNEL_VARIABLE} must be a URL such as {DEFAULT_CHANNEL}") from None
    for _ in range(_ATTEMPTS):
        try:
            with urllib.request.urlopen(request, timeout=_SILENCE_SECONDS) as response:
                content: bytes = response.read(_PACKAGE_BYTES_MAX)
                if len(content) >= int(response.headers.get("Content-Length", 0)):
                    return content
                why = "the connection was closed"
        except urllib.error.HTTPError as error:
            why = f"status {error.code}"
            if error.code < 500:
                break
        except urllib.error.URLError as error:
            # There is no connection at all. An offline installation should not wait for further attempts.
            why = str(getattr(error.reason, "strerror", "") or error.reason)
            break
        except (OSError, HTTPException, ValueError) as error:
            why = str(error) or type(error).__name__
    raise DownloadError(f"cannot read {request.full_url} ({why})")


def _request(url: str) -> urllib.request.Request:
    """Moves the URL's user name and password, which urllib does not understand, into a header."""
    parts = urlsplit(url)
    if ":" in parts.netloc and "@" in parts.path + parts.query + parts.fragment:
        raise DownloadError(
            f'the host of {CHANNEL_VARIABLE} is unclear: in its password, write "/" as %2F, "?" as %3F and '
            '"#" as %23'
        )
    login, _, host = parts.netloc.rpartition("@")
    request = urllib.request.Request(
        parts._replace(netloc=host).geturl(), headers={"User-Agent": "orchestra"}
    )
    if login:
        credentials = base64.b64encode(unquote(login).encode()).decode()
        request.add_unredirected_header("Authorization", f"Basic {credentials}")
    return request
