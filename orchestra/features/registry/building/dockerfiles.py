"""Builds a folder's Dockerfile with docker, podman or buildah, and reads the resulting image.

Each platform is built separately, because Docker's classic image store cannot hold a multi-platform image.
"""

import asyncio
import os
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.waiting import clean_up_within
from orchestra.base.system.portability import cpu_architecture
from orchestra.features.registry.building.dockerignore import DockerIgnore
from orchestra.features.registry.building.layers import compress_layer
from orchestra.features.registry.building.text_files import is_plain, lines_of, write_lines
from orchestra.images.archives import read_archive
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.documents import member
from orchestra.images.oci.media_types import OCI_LAYER
from orchestra.images.oci.platforms import Platform, platform_of
from orchestra.images.oci.targets import NodeTarget
from orchestra.images.trees import Blob, BuildError, ImageTree, image_of
from orchestra.images.workspace import BuildWorkspace

# For each builder, in the order of preference: a subcommand that succeeds only if the builder works.
_PROBES: Final = {"docker": "version", "podman": "info", "buildah": "info"}
_PROBE_S: Final = 30
# The time between SIGTERM and SIGKILL when a build is cancelled.
_STOP_S: Final = 5
_LINE_BYTES_MAX: Final = 1 << 16


class Builder(NamedTuple):
    """A program that builds Dockerfiles."""

    name: str
    path: str
    # Whether it is docker with the buildx plugin, which builds with BuildKit.
    has_buildx: bool = False


class BuildSettings(NamedTuple):
    """What a build needs besides its Dockerfile."""

    context: Path
    # Any text that tells this image from others. A build replaces the builder's last image of that text.
    identity: str
    # Further options for the builder's command, and further variables for its process.
    arguments: Sequence[str] = ()
    environment: Mapping[str, str] = {}


class NoBuilder(BuildError):
    """No builder works. `remedy` is a clause such as "install podman", and `problems` are their errors."""

    def __init__(self, dockerfile: Path, remedy: str, problems: Sequence[str]) -> None:
        self.remedy = remedy
        self.problems = problems
        sentence = (
            f"to build {dockerfile}, {remedy}, "
            "or add --builder=none to send the folder without reading that file"
        )
        super().__init__("\n".join([sentence, *problems]))


def local_tag(identity: str, platform: Platform) -> str:
    """Returns the name of a built image in the builder's own store."""
    identity_hash = digest_of(os.fsencode(identity)).partition(":")[2][:12]
    return f"localhost/orchestra-push:{identity_hash}-{str(platform).replace('/', '-')}"


def dockerfile_in(folder: Path) -> Path | None:
    """Returns a folder's Dockerfile or Containerfile, if it has one."""
    found = (folder / name for name in ("Dockerfile", "Containerfile"))
    return next((each for each in found if os.path.lexists(each) and not each.is_dir()), None)


async def find_builder(dockerfile: Path, wanted: str = "") -> Builder:
    """Returns the builder of this name, or else the first one that works. Raises: BuildError."""
    problems = []
    for name in [wanted] if wanted else _PROBES:
        if not (path := shutil.which(name)):
            continue
        lines: list[str] = []
        try:
            async with asyncio.timeout(_PROBE_S):
                exit_code = await _run([path, _PROBES[name]], lines.append)
                if exit_code != 0:
                    problems.append(f"{name} is installed, but says: {''.join(lines[-1:]):.300}")
                elif name != "docker":
                    return Builder(name, path)
                elif any("Podman Engine" in line for line in lines[:3]):
                    # The package podman-docker installs podman under the name docker.
                    return Builder("podman", path)
                else:
                    exit_code = await _run([path, "buildx", "version"], lines.append)
                    return Builder(name, path, has_buildx=exit_code == 0)
        except TimeoutError:
            problems.append(f"{name} is installed, but does not answer in {_PROBE_S} s")
        except OSError as error:
            problems.append(f"{name} is installed, but does not start: {error.strerror}")
    names = wanted or "docker, podman or buildah"
    action = "install or start" if problems else "install"
    raise NoBuilder(dockerfile, f"{action} {names}", problems)


async def read_local_image(
    name: str, workspace: BuildWorkspace, wanted: str = ""
) -> tuple[str, ImageTree] | None:
    """Looks for an image in the store of the builder `wanted`, or of each. Returns the builder's name and it.

    Raises: OrchestraError, OSError.
    """
    for builder_name in [wanted] if wanted else _PROBES:
        try:
            builder = await find_builder(Path(), builder_name)
        except NoBuilder:
            continue
        archive = workspace.new_path()
        _, save = commands_of(builder, name, archive)
        if await _run(save, lambda line: None, output=archive if builder.name == "docker" else None) == 0:
            return builder.name, (await read_archive(archive, workspace))[0].image
    return None


class DockerfileBuild:
    """Builds one Dockerfile. By default its folder is the context. Raises: BuildError, OSError."""

    def __init__(
        self,
        dockerfile: Path,
        builder: Builder,
        workspace: BuildWorkspace,
        settings: BuildSettings | None = None,
    ) -> None:
        self._dockerfile = dockerfile.absolute()
        self._settings = settings or BuildSettings(self._dockerfile.parent, str(self._dockerfile.parent))
        self._builder = builder
        self._workspace = workspace
        self._folder = self._settings.context
        self._ignore = self._ignore_file()
        self._options = self._file_options()
        # `orchestra push` leaves .env files out of the image if a folder has no Dockerfile. Users may expect
        # the same with a Dockerfile, so warn them.
        env_files = sorted(
            name
            for name in os.listdir(self._folder)
            if re.fullmatch(r"\.env(rc|\.(?!example|sample|template).*)?", name)
            and not (self._ignore and self._ignore.ignores(name))
        )
        if env_files:
            workspace.report(
                f"warning: a `COPY . .` puts {', '.join(env_files)} into the image: "
                "name secrets in .dockerignore"
            )

    def _ignore_file(self) -> DockerIgnore | None:
        """Reads the ignore file, if any. docker prefers .dockerignore, and the others .containerignore."""
        kinds = [".dockerignore", ".containerignore"]
        if self._builder.name != "docker":
            kinds.reverse()
        files = [self._dockerfile.with_name(f"{self._dockerfile.name}{kind}") for kind in kinds]
        files += [self._folder / kind for kind in kinds]
        return next((DockerIgnore(each) for each in files if os.path.lexists(each)), None)

    def _file_options(self) -> list[str]:
        """Returns the options that name the Dockerfile and the ignore file, or copies of them in plain UTF-8.

        Builders silently skip the patterns of a file in UTF-16, and some skip those after a byte order mark.
        """
        file = self._dockerfile
        ignore = self._ignore
        is_docker = self._builder.name == "docker"
        ignore_needs_copy = False
        if is_docker and ignore:
            names_read = [".dockerignore"]
            if self._builder.has_buildx:
                names_read.append(f"{file.name}.dockerignore")
            data = ignore.file.read_bytes()
            # Docker does not find an ignore file of another name. It misreads one with NUL bytes (UTF-16),
            # Ctrl-Z, a lone carriage return, or a byte order mark in the middle.
            ignore_needs_copy = ignore.file.name not in names_read or bool(
                re.search(rb"\0|\x1a|\r(?!\n)|\n\xef\xbb\xbf", data)
            )
            if ignore_needs_copy and not self._builder.has_buildx:
                raise BuildError(
                    f"docker without buildx would pass over {ignore.file}: "
                    "save it as .dockerignore in UTF-8, or install buildx"
                )
        # Copy only when necessary, because a Docker installed from Ubuntu's Snap store is sandboxed and
        # cannot read our temporary files. A plain file is UTF-8, with LF line ends and no byte order mark.
        if ignore_needs_copy or not is_plain(file):
            file = write_lines(self._workspace.new_path() / file.name, lines_of(file))
        if not ignore or (is_docker and file == self._dockerfile):
            return [f"--file={file}"]
        # BuildKit looks for this name beside the Dockerfile.
        ignore_copy = file.with_name(f"{file.name}.dockerignore") if is_docker else self._workspace.new_path()
        write_lines(ignore_copy, ignore.patterns)
        if is_docker:
            return [f"--file={file}"]
        return [f"--file={file}", f"--ignorefile={ignore_copy}"]

    async def image_for(self, platform: Platform) -> ImageTree:
        """Builds the image for one platform, and shows what the builder prints. Raises: OrchestraError."""
        # After `FROM scratch`, podman 4 and buildah may take another platform's image from their cache.
        # So an image with the wrong architecture is built once more, without the cache.
        for extra_options in ((), ("--no-cache",)):
            image = await self._build(platform, extra_options)
            if (architecture := member(await image.config(), "architecture", str)) == platform.architecture:
                return image.with_target(NodeTarget(platform))
        raise BuildError(
            f"{self._builder.name} has built {self._dockerfile} for {architecture!r:.50}, not {platform}"
        )

    async def _build(self, platform: Platform, extra_options: Sequence[str]) -> ImageTree:
        builder = self._builder
        report = self._workspace.report
        archive = self._workspace.new_path()
        tag = local_tag(self._settings.identity, platform)
        build, save = commands_of(builder, tag, archive)
        cache_note = ", without its cache" if extra_options else ""
        report(f"{builder.name} builds {self._dockerfile} for {platform}{cache_note}")
        options = [f"--platform={platform}", *extra_options, *self._options, *self._settings.arguments]
        code = await _run(
            [*build, *options, str(self._folder)], report, environment=self._settings.environment
        )
        if code:
            message = (
                f"{builder.name} cannot build {self._dockerfile} for {platform} (exit code {code}): see above"
            )
            if platform.architecture != platform_of(cpu_architecture()).architecture:
                message += (
                    "\nRUN for another processor needs an emulator, such as the package qemu-user-static; "
                    "--platform chooses what to build for"
                )
            raise BuildError(message)
        lines: list[str] = []
        exit_code = await _run(save, lines.append, output=archive if builder.name == "docker" else None)
        if exit_code != 0:
            raise BuildError("\n".join([f"{builder.name} cannot save the image {tag}:", *lines[-20:]]))
        # The archive may hold a multi-platform index, from which this selects the platform's manifest.
        image = (await read_archive(archive, self._workspace))[0].image.image_for_node(NodeTarget(platform))
        archive.unlink()
        return image if builder.name == "docker" else await with_compressed_layers(image, self._workspace)


async def with_compressed_layers(image: ImageTree, workspace: BuildWorkspace) -> ImageTree:
    """Compresses the layers that podman or buildah has saved in Docker's format, which has no compression.

    They would otherwise take about three times the space on each master, and the time in each pull.
    Raises: OrchestraError, OSError.
    """
    config, *layers = image.blobs
    # By the digest of the uncompressed layer, which an image may list more than once.
    compressed: dict[str, Blob] = {}
    for descriptor, contents in layers:
        is_uncompressed = descriptor.media_type == OCI_LAYER and descriptor.digest not in compressed
        if is_uncompressed and isinstance(contents, Path):
            workspace.check_free_space(descriptor.size)
            path = workspace.new_path()
            compressed[descriptor.digest] = await asyncio.to_thread(compress_layer, contents, path)
            contents.unlink()
    if not compressed:
        return image
    data = await config.get()
    return image_of(
        data if isinstance(data, bytes) else data.read_bytes(),
        [compressed.get(each.descriptor.digest, each) for each in layers],
    )


def commands_of(builder: Builder, tag: str, archive: Path) -> tuple[list[str], list[str]]:
    """Returns the start of the command that builds an image, and the command that writes it to an archive.

    docker writes the archive to its standard output.
    """
    path = builder.path
    if builder.name == "docker":
        # Without --load, buildx's docker-container driver does not put the image in Docker's image store.
        build = ["buildx", "build", "--load", "--progress=plain"] if builder.has_buildx else ["build"]
        return [path, *build, f"--tag={tag}"], [path, "save", tag]
    # With --format=oci, the Dockerfile instruction SHELL is ignored, and RUN would use the default shell.
    build = [path, "build", "--layers", "--format=docker", f"--tag={tag}"]
    # An OCI archive would lose the HEALTHCHECK.
    if builder.name == "podman":
        return build, [path, "save", "--format=docker-archive", f"--output={archive}", tag]
    return build, [path, "push", tag, f"docker-archive:{archive}"]


async def _run(
    command: Sequence[str],
    report: Callable[[str], None],
    output: Path | None = None,
    environment: Mapping[str, str] | None = None,
) -> int:
    """Runs a program, reports each line of its output, and returns its exit code. Cancelling stops it.

    With `output`, its standard output goes to that file.
    """
    pipe = asyncio.subprocess.PIPE
    with (output or Path(os.devnull)).open("wb") as file:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=file if output else pipe,
            stderr=pipe if output else asyncio.subprocess.STDOUT,
            # Attestations contain the time of the build, and would turn a single image into an index.
            env={"BUILDX_NO_DEFAULT_ATTESTATIONS": "1", **os.environ, **(environment or {})},
        )
    stream = process.stdout or process.stderr
    rest = b""
    try:
        while stream:
            data = await stream.read(_LINE_BYTES_MAX)
            if not data:
                break
            *lines, rest = (rest + data).split(b"\n")
            if len(rest) > _LINE_BYTES_MAX:
                lines.append(rest)
                rest = b""
            for line in lines:
                report(line.decode(errors="replace").rstrip())
        if rest:
            report(rest.decode(errors="replace"))
        return await process.wait()
    finally:
        if process.returncode is None:
            # A builder that is asked to stop removes its containers.
            process.terminate()
            try:
                await clean_up_within(_STOP_S, process.wait())
            except TimeoutError:
                process.kill()
