"""Builds a disk that stands in for the internet in `./scripts/vm install`, whose machines reach nothing.

The machines mount it at MOUNT_POINT. It has what a user's machine would download:

    apt/                        a repository with python3-venv, which a bare Debian lacks
    wheels/                     Orchestra's libraries, in place of PyPI
    debian/, debian-security/   the part of Debian's archive from which `orchestra install` takes HAProxy
    postgres.tar                an image of PostgreSQL, made from this machine's Debian package
"""

import asyncio
import hashlib
import json
import re
import shutil
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.fleet.bundles.platform import HostPlatform
from orchestra.hosts.fleet.bundles.source import running_source
from orchestra.images.workspace import open_workspace
from scripts.harness.tour import expect
from scripts.installer.programs import ROOT
from scripts.virtual.image import SUITE, bootstrap, cached, make_disk, mirror, run
from tests.images import Link, layer

MOUNT_POINT = "/srv/supplies"
POSTGRES_IMAGE = "shop-postgres:1"
# The files that lead a machine's apt, pip and Orchestra to the disk.
SETTINGS = {
    "/etc/apt/sources.list": f"deb [trusted=yes] copy:{MOUNT_POINT}/apt ./\n",
    "/etc/pip.conf": f"[global]\nno-index = true\nfind-links = {MOUNT_POINT}/wheels\n",
    "/etc/environment": f"ORCHESTRA_DEBIAN_MIRROR=file://{MOUNT_POINT}/debian\n",
}
DEBIAN_13 = HostPlatform("x86_64", "glibc", (2, 41), (3, 13))
# As in the public image: root prepares the volume, and the user postgres creates and serves the database.
POSTGRES_ENTRYPOINT = """#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    chown postgres:postgres "$PGDATA" && chmod 700 "$PGDATA"
    exec /usr/bin/setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --pwfile /tmp/password --no-locale
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
"""


def supplies() -> Path:
    """Returns the disk. It is built again when Orchestra's requirements change."""
    recipe = (running_source().requirements, POSTGRES_ENTRYPOINT)
    return cached("supplies", recipe, _build) / "disk"


def _build(work: Path) -> Path:
    files = work / "files"
    _add_apt_repository(files / "apt", work / "root")
    platforms = [f"--platform={tag}" for tag in DEBIAN_13.platform_tags()]
    download = [sys.executable, "-m", "pip", "download", "--only-binary=:all:", "--python-version=3.13"]
    run(*download, *platforms, f"--dest={files}/wheels", *running_source().requirements)
    asyncio.run(_add_haproxy_mirror(files, work / "cache"))
    write_postgres_image(files / "postgres.tar")
    (work / "built").mkdir()
    make_disk(files, work / "built/disk", "1G")
    return work / "built"


def _add_apt_repository(folder: Path, root: Path) -> None:
    folder.mkdir(parents=True)
    copy = f'--extract-hook=cp "$1"/var/cache/apt/archives/*.deb {folder}'
    bootstrap(root, "--variant=extract", "--architectures=amd64", "--include=python3-venv", copy)
    entries = []
    for deb in sorted(folder.iterdir()):
        # apt writes an epoch into a file's name as %3a, and would decode that in the index.
        deb = deb.rename(deb.with_name(deb.name.replace("%3a", "-")))
        content = deb.read_bytes()
        location = (
            f"Filename: ./{deb.name}\nSize: {len(content)}\nSHA256: {hashlib.sha256(content).hexdigest()}\n"
        )
        entries.append(run("dpkg-deb", "--field", str(deb)) + location)
    (folder / "Packages").write_text("\n".join(entries))


async def _add_haproxy_mirror(files: Path, cache: Path) -> None:
    url = mirror().rstrip("/")
    with open_workspace(print, cache) as workspace:
        packages = await DebianArchive(url).find(("haproxy", "base-files"), "amd64", workspace)
    paths = [each.url.removeprefix(url) for each in packages]
    for suffix in ("", "-security"):
        suite = f"{suffix}/dists/{SUITE}{suffix}"
        paths += [f"{suite}/InRelease", f"{suite}/main/binary-amd64/Packages.xz"]
    for path in paths:
        target = Path(f"{files}/debian{path}")
        target.parent.mkdir(parents=True, exist_ok=True)
        await asyncio.to_thread(urllib.request.urlretrieve, url + path, target)


def _with_libraries(root: Path, paths: Sequence[str]) -> dict[str, Path]:
    """Returns a layer's entries for these files of a root file system, and for the libraries that they load."""
    libraries = re.findall(r"(/\S+) \(0x", run("chroot", str(root), "ldd", *paths))
    files = [*paths, *libraries]
    targets = run("chroot", str(root), "realpath", *files).split()
    return {path: root / target.lstrip("/") for path, target in zip(files, targets, strict=True)}


def write_postgres_image(archive: Path, root: Path = Path("/")) -> None:
    """Writes an image with the PostgreSQL and BusyBox of a root file system, in the format of `docker save`."""
    versions = sorted(root.glob("usr/lib/postgresql/*/bin/postgres"))
    expect(versions, "PostgreSQL is not installed: run ./scripts/install vm")
    home = f"/{versions[-1].parents[1].relative_to(root)}"
    programs = [f"{home}/bin/{name}" for name in ("postgres", "initdb", "psql", "pg_isready")]
    modules = [f"{home}/lib/{name}" for name in ("plpgsql.so", "dict_snowball.so")]
    shared = filter(Path.is_file, (root / "usr/share/postgresql").rglob("*"))
    applets = run("chroot", str(root), "busybox", "--list").split()
    entries = _with_libraries(root, [*programs, *modules, "/usr/bin/setpriv"]) | {
        **{f"/{path.relative_to(root)}": path for path in shared if "man" not in path.parts},
        **{f"/bin/{name}": Link("busybox") for name in applets},
        "/bin/busybox": root / "bin/busybox",
        "/tmp": (0o1777, 0),
        "/var/run": Link("/run"),
        "/usr/share/zoneinfo/UTC": root / "usr/share/zoneinfo/UTC",
        "/etc/passwd": "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n",
        "/etc/group": "root:x:0:\npostgres:x:999:\n",
        "/run/postgresql": (0o775, 999),
        "/var/lib/postgresql/data": (0o700, 999),
        "/entrypoint.sh": POSTGRES_ENTRYPOINT,
    }
    layers = {"postgres.tar": layer(entries)}
    architecture = run("chroot", str(root), "dpkg", "--print-architecture").strip()
    config = {
        "architecture": "386" if architecture == "i386" else architecture,
        "os": "linux",
        "config": {
            "Env": [f"PATH={home}/bin:/usr/bin:/bin", "PGDATA=/var/lib/postgresql/data"],
            "Entrypoint": ["/entrypoint.sh"],
            "Cmd": ["postgres"],
            "StopSignal": "SIGINT",
        },
        "rootfs": {
            "type": "layers",
            "diff_ids": [f"sha256:{hashlib.sha256(each).hexdigest()}" for each in layers.values()],
        },
    }
    listed = [{"Config": "config.json", "RepoTags": [POSTGRES_IMAGE], "Layers": list(layers)}]
    parts = archive.with_suffix(".parts")
    parts.mkdir()
    for name, content in layers.items():
        (parts / name).write_bytes(content)
    texts = {"manifest.json": json.dumps(listed), "config.json": json.dumps(config)}
    archive.write_bytes(layer(texts | {name: parts / name for name in layers}))
    shutil.rmtree(parts)


def build_wheel(folder: Path) -> Path:
    """Builds this checkout's wheel as a user would, but from a copy, so that the checkout stays clean."""
    names = run("git", "-C", str(ROOT), "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    for name in filter(None, names.split("\0")):
        if (ROOT / name).is_file():
            (folder / "source" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / "source" / name)
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", f"--wheel-dir={folder}", str(folder / "source"))
    (wheel,) = folder.glob("*.whl")
    return wheel
