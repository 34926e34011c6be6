"""Builds the bundles that install Orchestra on hosts, and caches them on the user's computer.

HAProxy, restic and wireguard-go are supplied as parts too.
"""

import asyncio
import contextlib
import sys
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from orchestra.base.dashboard_libraries import REMEDY, lacks_libraries
from orchestra.base.errors import OrchestraError
from orchestra.hosts.debian.archive import ArchiveUnreachable, DebianArchive
from orchestra.hosts.debian.programs import DebianProgram, PackedProgram, cached_program, newest_program
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.bundles import wheels
from orchestra.hosts.fleet.bundles.archives import CACHED_ARCHIVES_MAX, BundlePart, pack
from orchestra.hosts.fleet.bundles.platform import HostPlatform, format_version
from orchestra.hosts.fleet.bundles.pythons import OLDEST_PYTHON, locked_python
from orchestra.hosts.fleet.bundles.releases import PARTS, Bundle, is_downloaded
from orchestra.hosts.fleet.bundles.source import ReleaseSource, read_source
from orchestra.images.workspace import BuildWorkspace, open_workspace
from orchestra.locked import PYTHON_FILE, has_binary_builds
from orchestra.locked.conda import CHANNEL_VARIABLE, CondaPackage, packages_for, python_version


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
        self._programs: dict[tuple[DebianProgram, str] | CondaPackage, BundlePart | OrchestraError] = {}
        self._programs_lock = asyncio.Lock()
        self._source_path = source
        self._cache = cache
        self._say = say
        self._source: ReleaseSource | None = None
        self._source_lock = asyncio.Lock()
        self._build_locks: dict[HostPlatform, asyncio.Lock] = {}
        # The bundles, by their platform and the packages of their Python. Failures are remembered too,
        # or else each host in turn would wait for the same failure.
        self._built: dict[tuple[HostPlatform, tuple[CondaPackage, ...]], Bundle | OrchestraError] = {}
        self._said: set[str] = set()

    async def release(self) -> str:
        """Returns the release's name: its version and a hash of its content, the same on all platforms."""
        return (await self._get_source()).release

    async def for_host(self, facts: MachineFacts, *, is_local: bool = False) -> Bundle:
        """Returns the bundle for a host: with the locked Python if possible, or else with one to copy there.

        `is_local` says that the host is this computer, which can copy the running Python too.
        """
        if facts.libc not in ("glibc", "musl") or len(facts.libc_version) < 2:
            raise OrchestraError("the host's C library is unknown: Orchestra needs glibc or musl")
        host = partial(HostPlatform, facts.user_arch, facts.libc, facts.libc_version[:2])
        why_not_locked = (
            f"conda-forge has none for {facts.user_arch} with "
            f"{facts.libc} {format_version(facts.libc_version)}"
        )
        locked_failure = None
        packages = tuple(packages_for((await self._get_source()).text_of(PYTHON_FILE), facts.user_arch))
        if packages and has_binary_builds(facts.user_arch, facts.libc, facts.libc_version):
            try:
                return await self._build_once(host(python_version(packages)), packages)
            except OrchestraError as error:
                locked_failure = error
                why_not_locked = f"Orchestra's own cannot be installed ({error})"
        failure = None
        for path, version in _pythons_to_copy(facts, is_local=is_local):
            try:
                bundle = await self._build_once(host(version), ())
            except OrchestraError as error:
                failure = failure or error
                continue
            if locked_failure:
                self._say_once(
                    f"note: using an installed Python instead of Orchestra's own: {locked_failure}"
                )
            return replace(bundle, python=path)
        mirror = f", or name a mirror of conda-forge in {CHANNEL_VARIABLE}" if locked_failure else ""
        raise failure or OrchestraError(
            f"the host needs Python {format_version(OLDEST_PYTHON)} or newer, and {why_not_locked}: "
            f"install one on the host{mirror}"
        )

    def _say_once(self, text: str) -> None:
        if text not in self._said:
            self._said.add(text)
            self._say(text)

    async def _build_once(self, platform: HostPlatform, packages: tuple[CondaPackage, ...]) -> Bundle:
        key = platform, packages
        async with self._build_locks.setdefault(platform, asyncio.Lock()):
            if key not in self._built:
                try:
                    self._built[key] = await self._build(platform, packages)
                except OrchestraError as error:
                    self._built[key] = error
        built = self._built[key]
        if isinstance(built, OrchestraError):
            raise built
        return built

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
                    if isinstance(error, ArchiveUnreachable):
                        self._debian = replace(self._debian, known_failure=str(error))
        part_or_error = self._programs[program, arch]
        if isinstance(part_or_error, BundlePart):
            return part_or_error
        with self._workspace() as workspace:
            cached = cached_program(program, arch, workspace, self._debian) if may_be_old else None
            if cached:
                return BundlePart(*cached)
        raise part_or_error

    async def locked_program(
        self,
        package: CondaPackage,
        pack_program: Callable[[CondaPackage, BuildWorkspace], Awaitable[PackedProgram]],
    ) -> BundlePart:
        """Returns a program of conda-forge, which is packed once for all hosts."""
        async with self._programs_lock:
            if package not in self._programs:
                try:
                    with self._workspace() as workspace:
                        self._programs[package] = BundlePart(*await pack_program(package, workspace))
                except OrchestraError as error:
                    self._programs[package] = error
        part_or_error = self._programs[package]
        if isinstance(part_or_error, OrchestraError):
            raise part_or_error
        return part_or_error

    async def _get_source(self) -> ReleaseSource:
        async with self._source_lock:
            if self._source is None:
                with self._workspace() as workspace:
                    self._source = await read_source(self._source_path, workspace)
                    if lacks_libraries([each.name for each in self._source.files]):
                        workspace.report(f"warning: the Orchestra to install has no dashboard. {REMEDY}")
            return self._source

    async def _build(self, platform: HostPlatform, packages: tuple[CondaPackage, ...]) -> Bundle:
        source = await self._get_source()
        with self._workspace() as workspace:
            # `for_host` replaces the "" with the path of the Python to copy.
            python = await locked_python(packages, platform.arch, workspace) if packages else ""
            libraries, has_locked_libraries = await wheels.pack_libraries(source, platform, workspace)
            # Without .pyc files, one archive serves all versions of Python.
            with_bytecode = platform.runs_local_bytecode
            cache_key = (source.release, platform.python if with_bytecode else False)
            code = workspace.cache_path(kind="releases", key=cache_key)
            if not code.exists():
                scratch_file = workspace.new_path()
                await asyncio.to_thread(pack, scratch_file, source.files, with_bytecode)
                workspace.add_to_cache(scratch_file, code, CACHED_ARCHIVES_MAX)
        is_locked = bool(packages) and has_locked_libraries
        return Bundle(platform, BundlePart(source.release, code), libraries, python, is_locked)

    @contextlib.contextmanager
    def _workspace(self) -> Iterator[BuildWorkspace]:
        """Provides the cache and a scratch folder. An OSError in the block becomes an OrchestraError."""
        try:
            with open_workspace(self._say, self._cache) as workspace:
                yield workspace
        except OSError as error:
            where = f"{error.filename}: " if error.filename else ""
            raise OrchestraError(f"cannot make a bundle: {where}{error.strerror or error}") from error


def _pythons_to_copy(facts: MachineFacts, *, is_local: bool) -> list[tuple[str, tuple[int, ...]]]:
    """Returns the path and the (major, minor) version of each suitable Python on a host, the best first."""
    # The libraries of the running Python need no download. A copy that the host has already comes last,
    # because the distribution's Python may have got security updates since.
    found = [(facts.python, facts.python_version), (facts.release_python, facts.release_python_version)]
    if is_local and not sys.base_prefix.startswith(f"{PARTS}/"):
        found.insert(0, (sys.executable, tuple(sys.version_info[:2])))
    suitable = [(path, version[:2]) for path, version in found if path and version >= OLDEST_PYTHON]
    # But a host does not give up a downloaded Python unless it has to.
    return sorted(suitable, key=lambda each: not is_downloaded(each[0]))
