"""Builds the bundles that install Orchestra on hosts, and caches them on the user's computer.

HAProxy and wireguard-go are supplied as parts too.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

from orchestra.base.dashboard_libraries import REMEDY, lacks_libraries
from orchestra.base.errors import OrchestraError
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.debian.programs import DebianProgram, cached_program, newest_program
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.bundles import pythons, wheels
from orchestra.hosts.fleet.bundles.archives import CACHED_ARCHIVES_MAX, BundlePart, pack
from orchestra.hosts.fleet.bundles.platform import HostPlatform, format_version
from orchestra.hosts.fleet.bundles.releases import Bundle
from orchestra.hosts.fleet.bundles.source import ReleaseSource, read_source
from orchestra.images.workspace import BuildWorkspace, open_workspace


class BundleBuilder:
    """Builds the bundles of one release, once for each platform that a host has.

    `source` names a wheel or a checkout; if it is empty, the running Orchestra is packed. `cache` replaces
    the default cache folder. `say` prints a progress message for the user. `debian` is the Debian package
    repository that these programs come from. All methods raise OrchestraError.
    """

    def __init__(
        self,
        source: str = "",
        cache: Path | None = None,
        say: Callable[[str], None] = lambda _: None,
        debian: DebianArchive | None = None,
    ) -> None:
        self._debian = debian or DebianArchive()
        # The newest version of each program by architecture, or the error of its download.
        self._programs: dict[tuple[DebianProgram, str], BundlePart | OrchestraError] = {}
        self._programs_lock = asyncio.Lock()
        self._source_path = source
        self._cache = cache
        self._say = say
        self._source: ReleaseSource | None = None
        self._source_lock = asyncio.Lock()
        self._build_locks: dict[HostPlatform, asyncio.Lock] = {}
        # The bundles, by their platform and by whether the host has its own Python. Failures are remembered
        # too, or else each host in turn would wait for the same failure.
        self._built: dict[tuple[HostPlatform, bool], Bundle | OrchestraError] = {}

    async def release(self) -> str:
        """Returns the release's name: its version and a hash of its content, the same on all platforms."""
        return (await self._get_source()).release

    async def for_host(self, facts: MachineFacts) -> Bundle:
        """Returns the bundle for a host with these facts. It is built once for each platform."""
        has_python = bool(facts.python) and facts.python_version >= pythons.OLDEST_PYTHON
        platform = _platform_of(facts, has_python)
        key = platform, has_python
        async with self._build_locks.setdefault(platform, asyncio.Lock()):
            if key not in self._built:
                try:
                    self._built[key] = await self._build(platform, has_python)
                except OrchestraError as error:
                    self._built[key] = error
        built = self._built[key]
        if isinstance(built, OrchestraError):
            raise built
        return replace(built, python=facts.python) if has_python else built

    async def program(self, program: DebianProgram, arch: str, *, may_be_old: bool) -> BundlePart:
        """Returns the newest version of one of Debian's programs for an architecture.

        If the download fails, `may_be_old` allows an older one from the cache instead of the error.
        """
        async with self._programs_lock:
            if (program, arch) not in self._programs:
                try:
                    with self._workspace() as workspace:
                        name, archive = await newest_program(program, arch, workspace, self._debian)
                        self._programs[program, arch] = BundlePart(name, archive)
                except OrchestraError as error:
                    self._programs[program, arch] = error
        part_or_error = self._programs[program, arch]
        if isinstance(part_or_error, BundlePart):
            return part_or_error
        with self._workspace() as workspace:
            cached = cached_program(program, arch, workspace, self._debian) if may_be_old else None
            if cached:
                return BundlePart(*cached)
        raise part_or_error

    async def _get_source(self) -> ReleaseSource:
        async with self._source_lock:
            if self._source is None:
                with self._workspace() as workspace:
                    self._source = await read_source(self._source_path, workspace)
                    if lacks_libraries([each.name for each in self._source.files]):
                        workspace.report(f"warning: the Orchestra to install has no dashboard. {REMEDY}")
            return self._source

    async def _build(self, platform: HostPlatform, has_python: bool) -> Bundle:
        source = await self._get_source()
        orchestra_version = source.version
        with self._workspace() as workspace:
            # If the host has its own Python, `for_host` replaces the "" with its path.
            python = "" if has_python else await pythons.python_for(platform, orchestra_version, workspace)
            libraries = await wheels.pack_libraries(source, platform, workspace)
            # Without .pyc files, one archive serves all versions of Python.
            with_bytecode = platform.runs_local_bytecode
            cache_key = (source.release, platform.python if with_bytecode else False)
            code = workspace.cache_path(kind="releases", key=cache_key)
            if not code.exists():
                scratch_file = workspace.new_path()
                await asyncio.to_thread(pack, scratch_file, source.files, with_bytecode)
                workspace.add_to_cache(scratch_file, code, CACHED_ARCHIVES_MAX)
        return Bundle(platform, BundlePart(source.release, code), libraries, python)

    @contextlib.contextmanager
    def _workspace(self) -> Iterator[BuildWorkspace]:
        """Provides the cache and a scratch folder. An OSError in the block becomes an OrchestraError."""
        try:
            with open_workspace(self._say, self._cache) as workspace:
                yield workspace
        except OSError as error:
            where = f"{error.filename}: " if error.filename else ""
            raise OrchestraError(f"cannot make a bundle: {where}{error.strerror or error}") from error


def _platform_of(facts: MachineFacts, has_python: bool) -> HostPlatform:
    if facts.libc not in ("glibc", "musl") or len(facts.libc_version) < 2:
        raise OrchestraError("the host's C library is unknown: Orchestra needs glibc or musl")
    if not has_python and not pythons.can_download_python(facts.user_arch, facts.libc, facts.libc_version):
        raise OrchestraError(
            f"the host needs Python {format_version(pythons.OLDEST_PYTHON)} or newer, "
            f"and conda-forge has none for {facts.user_arch} with "
            f"{facts.libc} {format_version(facts.libc_version)}: install one on the host"
        )
    python = facts.python_version[:2] if has_python else pythons.DOWNLOADED_PYTHON
    return HostPlatform(facts.user_arch, facts.libc, facts.libc_version[:2], python)
