"""Downloads packages from Debian 13's archive, and verifies them against Debian's signature.

Debian signs the file InRelease, which has the hash of each package index, which has the hash of each package.
So a mirror need not be trusted.
"""

import asyncio
import contextlib
import hashlib
import lzma
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import urlsplit
from urllib.request import url2pathname

import aiohttp
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

from orchestra.base.errors import OrchestraError
from orchestra.base.url_logins import HOW_TO_ESCAPE, has_unclear_host
from orchestra.hosts.debian import packages
from orchestra.hosts.debian.packages import Package
from orchestra.hosts.debian.signatures import DEBIAN_KEYS, signed_text
from orchestra.images.workspace import BuildWorkspace

# The environment variable that names a mirror to use instead of the default.
_MIRROR_VARIABLE: Final = "ORCHESTRA_DEBIAN_MIRROR"
_DEFAULT_URL: Final = "https://deb.debian.org/debian"
_SUITE: Final = "trixie"
_RELEASE_BYTES_MAX: Final = 4 << 20
_TIMEOUT: Final = aiohttp.ClientTimeout(total=900, connect=15, sock_read=30)
# How many downloads the cache keeps. That is enough for the indexes and packages of all architectures.
_CACHE_ENTRIES_MAX: Final = 80


class ArchiveUnreachable(OrchestraError):
    """The archive has not answered. Finding that out may take long."""


@dataclass(frozen=True)
class DebianArchive:
    """Debian's archive or a mirror of it. The archive of security fixes is at `url + "-security"`."""

    url: str = field(default_factory=lambda: (os.environ.get(_MIRROR_VARIABLE) or _DEFAULT_URL).rstrip("/"))
    # The public keys that are trusted to sign InRelease.
    keys: Sequence[RSAPublicKey] = DEBIAN_KEYS
    # The message of an earlier ArchiveUnreachable. With one, `find` fails at once.
    known_failure: str = ""

    async def find(self, names: Sequence[str], arch: str, workspace: BuildWorkspace) -> list[Package]:
        """Returns the newest versions of the named packages, and of the libraries that they depend on.

        `arch` is Debian's name of an architecture, such as "arm64".

        Raises: OrchestraError, OSError.
        """
        if self.known_failure:
            raise ArchiveUnreachable(self.known_failure)
        indexes = {
            self.url + suffix: await self._package_index(self.url + suffix, _SUITE + suffix, arch, workspace)
            for suffix in ("", "-security")
        }
        return await asyncio.to_thread(packages.with_libraries, names, indexes)

    async def _package_index(self, url: str, suite: str, arch: str, workspace: BuildWorkspace) -> bytes:
        """Returns the verified and decompressed package index (the file Packages) of a suite."""
        release_url = f"{url}/dists/{suite}/InRelease"
        folder = f"main/binary-{arch}"
        release = signed_text(await _get(release_url, _RELEASE_BYTES_MAX), self.keys)
        if release is None or packages.field(release, "Codename") != suite:
            raise OrchestraError(f"{_redacted(release_url)} lacks Debian's signature for {suite}")
        valid_until = packages.field(release, "Valid-Until")
        now = datetime.now(UTC)
        if valid_until and parsedate_to_datetime(valid_until) < now:
            workspace.report(
                f"warning: {_redacted(release_url)} has expired, so its programs may lack security fixes"
            )
        index_entry = re.search(rf"^ ([0-9a-f]{{64}}) +(\d+) {folder}/Packages\.xz$", release, re.MULTILINE)
        if index_entry is None:
            raise OrchestraError(f"{_redacted(release_url)} lists no packages for {arch}")
        # While a mirror is being updated, Packages.xz may not match InRelease. The by-hash copy always does.
        names = "Packages.xz", f"by-hash/SHA256/{index_entry[1]}"
        urls = [f"{url}/dists/{suite}/{folder}/{name}" for name in names]
        return await asyncio.to_thread(
            lzma.decompress, await download(urls, int(index_entry[2]), index_entry[1], workspace)
        )


async def download(urls: Sequence[str], size: int, sha256: str, workspace: BuildWorkspace) -> bytes:
    """Returns the file with this hash, from the cache or from the first URL that has it.

    Raises: OrchestraError, OSError.
    """
    cached = workspace.cache_path(kind="debian", key=sha256)
    failures = []
    with contextlib.suppress(FileNotFoundError):
        content = cached.read_bytes()
        if hashlib.sha256(content).hexdigest() == sha256:
            return content
    for url in urls:
        try:
            content = await _get(url, size)
        except OrchestraError as error:
            failures.append(str(error))
            continue
        if hashlib.sha256(content).hexdigest() == sha256:
            scratch_file = workspace.new_path()
            scratch_file.write_bytes(content)
            workspace.add_to_cache(scratch_file, cached, _CACHE_ENTRIES_MAX)
            return content
        failures.append(f"{_redacted(url)} has another checksum than Debian has signed")
    raise OrchestraError(failures[0])


async def _get(url: str, bytes_max: int) -> bytes:
    """Returns the content at a URL. Raises: OrchestraError, also if there is more than `bytes_max`."""
    if not url.startswith("file:") and has_unclear_host(url):
        raise OrchestraError(f"the host of {_MIRROR_VARIABLE} is unclear: {HOW_TO_ESCAPE}")
    try:
        content = await _read_at_most(url, bytes_max + 1)
    except aiohttp.ClientResponseError as error:
        raise OrchestraError(f"{_redacted(url)} answers with status {error.status}") from error
    except TimeoutError:
        raise ArchiveUnreachable(f"{_redacted(url)} does not answer in time") from None
    except (ValueError, aiohttp.NonHttpUrlClientError):
        raise OrchestraError(f"{_MIRROR_VARIABLE} must be a URL such as {_DEFAULT_URL}") from None
    except (aiohttp.ClientError, OSError) as error:
        why = getattr(error, "strerror", "") or error
        raise ArchiveUnreachable(f"cannot read {_redacted(url)} ({why})") from error
    if len(content) > bytes_max:
        raise OrchestraError(f"{_redacted(url)} has more than {bytes_max} bytes")
    return content


async def _read_at_most(url: str, size: int) -> bytes:
    if url.startswith("file:"):
        return await asyncio.to_thread(_read_file_at_most, url2pathname(urlsplit(url).path), size)
    content = bytearray()
    async with (
        aiohttp.ClientSession(timeout=_TIMEOUT, trust_env=True, auto_decompress=False) as session,
        session.get(url, headers={"Accept-Encoding": "identity"}, raise_for_status=True) as response,
    ):
        while len(content) < size:
            chunk = await response.content.readany()
            if not chunk:
                break
            content += chunk
    return bytes(content)


def _read_file_at_most(path: str, size: int) -> bytes:
    with open(path, "rb") as file:
        return file.read(size)


def _redacted(url: str) -> str:
    """Returns a URL without its user and password, for use in messages."""
    return re.sub(r"//[^/]*@", "//", url, count=1)
