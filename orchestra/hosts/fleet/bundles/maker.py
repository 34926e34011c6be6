"""Makes what a host needs to run Orchestra without a network, pip or venv."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.debian.haproxy import cached_haproxy, newest_haproxy
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.bundles import pythons, wheels
from orchestra.hosts.fleet.bundles.archives import KEPT_MAX, Part, pack
from orchestra.hosts.fleet.bundles.platform import Platform, dotted
from orchestra.hosts.fleet.bundles.releases import Bundle
from orchestra.hosts.fleet.bundles.source import Source, read_source
from orchestra.images.workplace import Workplace, workplace

__all__ = ["Bundle", "Bundles"]


class Bundles:
    """Builds the bundles of one release, once for each platform that a host has.

    `source` names a wheel or a checkout; if it is empty, the running Orchestra is packed. `say` is called to
    tell the user about downloads. HAProxy comes from `debian`. All methods raise OrchestraError.
    """

    def __init__(
        self,
        source: str = "",
        cache: Path | None = None,
        say: Callable[[str], None] = lambda _: None,
        debian: DebianArchive | None = None,
    ) -> None:
        self._debian = debian or DebianArchive()
        self._haproxies: dict[str, Part | OrchestraError] = {}
        self._downloading = asyncio.Lock()
        self._named = source
        self._cache = cache
        self._say = say
        self._source: Source | None = None
        self._reading = asyncio.Lock()
        self._building: dict[Platform, asyncio.Lock] = {}
        # Failures are remembered too. Otherwise each host in turn would wait for the same failure.
        self._built: dict[tuple[Platform, bool], Bundle | OrchestraError] = {}

    async def release(self) -> str:
        """Returns the release's name: its version and a hash of its content, the same on all platforms."""
        return (await self._read()).release

    async def for_host(self, facts: MachineFacts) -> Bundle:
        has_python = bool(facts.python) and facts.python_version >= pythons.OLDEST
        platform = _platform_of(facts, has_python)
        key = platform, has_python
        async with self._building.setdefault(platform, asyncio.Lock()):
            if key not in self._built:
                try:
                    self._built[key] = await self._build(platform, has_python)
                except OrchestraError as error:
                    self._built[key] = error
        built = self._built[key]
        if isinstance(built, OrchestraError):
            raise built
        return replace(built, python=facts.python) if has_python else built

    async def haproxy(self, arch: str, *, may_be_old: bool) -> Part:
        """Returns the newest HAProxy for a processor, or with `may_be_old` at least the cached one."""
        async with self._downloading:
            if arch not in self._haproxies:
                try:
                    with self._place() as place:
                        self._haproxies[arch] = Part(*await newest_haproxy(arch, place, self._debian))
                except OrchestraError as error:
                    self._haproxies[arch] = error
        found = self._haproxies[arch]
        if isinstance(found, Part):
            return found
        with self._place() as place:
            if may_be_old and (old := cached_haproxy(arch, place, self._debian)):
                return Part(*old)
        raise found

    async def _read(self) -> Source:
        async with self._reading:
            if self._source is None:
                with self._place() as place:
                    self._source = await read_source(self._named, place)
            return self._source

    async def _build(self, platform: Platform, has_python: bool) -> Bundle:
        source = await self._read()
        with self._place() as place:
            python = "" if has_python else await pythons.python_for(platform, source.version, place)
            libraries = await wheels.libraries(source, platform, place)
            code = place.cached("releases", (source.release, platform.runs_own_bytecode and platform.python))
            if not code.exists():
                made = place.new_path()
                await asyncio.to_thread(pack, made, source.files, platform.runs_own_bytecode)
                place.keep(made, code, KEPT_MAX)
        return Bundle(platform, Part(source.release, code), libraries, python)

    @contextlib.contextmanager
    def _place(self) -> Iterator[Workplace]:
        try:
            with workplace(self._say, self._cache) as place:
                yield place
        except OSError as error:
            where = f"{error.filename}: " if error.filename else ""
            raise OrchestraError(f"cannot make a bundle: {where}{error.strerror or error}") from error


def _platform_of(facts: MachineFacts, has_python: bool) -> Platform:
    if facts.libc not in ("glibc", "musl") or len(facts.libc_version) < 2:
        raise OrchestraError("the host's C library is unknown: Orchestra needs glibc or musl")
    if not has_python and not pythons.can_bring(facts.user_arch, facts.libc, facts.libc_version):
        raise OrchestraError(
            f"the host needs Python {dotted(pythons.OLDEST)} or newer, and conda-forge has none for "
            f"{facts.user_arch} with {facts.libc} {dotted(facts.libc_version)}: install one on the host"
        )
    python = facts.python_version[:2] if has_python else pythons.BROUGHT
    return Platform(facts.user_arch, facts.libc, facts.libc_version[:2], python)
