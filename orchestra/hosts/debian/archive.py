"""Downloads packages of Debian 13, and checks them as apt does: by a signature and a chain of hashes."""

import asyncio
import contextlib
import hashlib
import lzma
import os
import re
from collections.abc import Sequence
from dataclasses import field
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import urlsplit
from urllib.request import url2pathname

import aiohttp
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.debian import packages
from orchestra.hosts.debian.packages import Package
from orchestra.hosts.debian.signatures import DEBIAN_KEYS, signed_text
from orchestra.images.workplace import Workplace

MIRROR: Final = "ORCHESTRA_DEBIAN_MIRROR"
_DEFAULT: Final = "https://deb.debian.org/debian"
_SUITE: Final = "trixie"
_RELEASE_BYTES_MAX: Final = 4 << 20
_TIMEOUT: Final = aiohttp.ClientTimeout(total=900, connect=15, sock_read=30)
# That is enough for the lists and the packages of all processors.
_KEPT_MAX: Final = 80


@dataclass(frozen=True)
class Archive:
    """Debian's archive or a mirror of it. The security fixes are at the same URL, followed by `-security`."""

    url: str = field(default_factory=lambda: (os.environ.get(MIRROR) or _DEFAULT).rstrip("/"))
    keys: Sequence[RSAPublicKey] = DEBIAN_KEYS

    async def find(self, names: Sequence[str], arch: str, place: Workplace) -> list[Package]:
        """Returns the newest versions of packages and of their libraries. Raises: OrchestraError, OSError."""
        lists = {
            self.url + suffix: await self._list(self.url + suffix, _SUITE + suffix, arch, place)
            for suffix in ("", "-security")
        }
        return await asyncio.to_thread(packages.with_libraries, names, lists)

    async def _list(self, url: str, suite: str, arch: str, place: Workplace) -> bytes:
        where = f"{url}/dists/{suite}/InRelease"
        folder = f"main/binary-{arch}"
        release = signed_text(await _get(where, _RELEASE_BYTES_MAX), self.keys)
        if release is None or packages.field(release, "Codename") != suite:
            raise OrchestraError(f"{_shown(where)} lacks Debian's signature for {suite}")
        until = packages.field(release, "Valid-Until")
        now = datetime.now(UTC)
        if until and parsedate_to_datetime(until) < now:
            place.say(f"warning: {_shown(where)} has expired, so HAProxy may lack security fixes")
        listed = re.search(rf"^ ([0-9a-f]{{64}}) +(\d+) {folder}/Packages\.xz$", release, re.MULTILINE)
        if listed is None:
            raise OrchestraError(f"{_shown(where)} lists no packages for {arch}")
        # While a mirror is updated, only the name with the hash has the list that the signed file means.
        names = "Packages.xz", f"by-hash/SHA256/{listed[1]}"
        urls = [f"{url}/dists/{suite}/{folder}/{name}" for name in names]
        return await asyncio.to_thread(
            lzma.decompress, await download(urls, int(listed[2]), listed[1], place)
        )


async def download(urls: Sequence[str], size: int, sha256: str, place: Workplace) -> bytes:
    """Returns the file with this hash, from the cache or from the first URL that has it.

    Raises: OrchestraError, OSError.
    """
    cached = place.cached("debian", sha256)
    failures = []
    with contextlib.suppress(FileNotFoundError):
        if hashlib.sha256(content := cached.read_bytes()).hexdigest() == sha256:
            return content
    for url in urls:
        try:
            content = await _get(url, size)
        except OrchestraError as error:
            failures.append(str(error))
            continue
        if hashlib.sha256(content).hexdigest() == sha256:
            made = place.new_path()
            made.write_bytes(content)
            place.keep(made, cached, _KEPT_MAX)
            return content
        failures.append(f"{_shown(url)} has another checksum than Debian has signed")
    raise OrchestraError(failures[0])


async def _get(url: str, bytes_max: int) -> bytes:
    try:
        content = await _beginning_of(url, bytes_max + 1)
    except aiohttp.ClientResponseError as error:
        raise OrchestraError(f"{_shown(url)} answers with status {error.status}") from error
    except TimeoutError:
        raise OrchestraError(f"{_shown(url)} does not answer in time") from None
    except (ValueError, aiohttp.NonHttpUrlClientError):
        raise OrchestraError(f"{MIRROR} must be a URL such as {_DEFAULT}") from None
    except (aiohttp.ClientError, OSError) as error:
        why = getattr(error, "strerror", "") or error
        raise OrchestraError(f"cannot read {_shown(url)} ({why})") from error
    if len(content) > bytes_max:
        raise OrchestraError(f"{_shown(url)} has more than {bytes_max} bytes")
    return content


async def _beginning_of(url: str, size: int) -> bytes:
    if url.startswith("file:"):
        return await asyncio.to_thread(_beginning_of_file, url2pathname(urlsplit(url).path), size)
    content = bytearray()
    async with (
        aiohttp.ClientSession(timeout=_TIMEOUT, trust_env=True, auto_decompress=False) as session,
        session.get(url, headers={"Accept-Encoding": "identity"}, raise_for_status=True) as response,
    ):
        while len(content) < size and (chunk := await response.content.readany()):
            content += chunk
    return bytes(content)


def _beginning_of_file(path: str, size: int) -> bytes:
    with open(path, "rb") as file:
        return file.read(size)


def _shown(url: str) -> str:
    """Returns a URL without its user and password."""
    return re.sub(r"//[^/]*@", "//", url, count=1)
