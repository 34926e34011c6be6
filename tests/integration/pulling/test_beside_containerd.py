"""A node and containerd pull the same images, and the kernel shows the same files of both."""

import asyncio
import contextlib
import os
import stat
import subprocess
from pathlib import Path

import pytest

from orchestra.images.oci.digests import digest_of
from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.runtime.spawner.filesystem.overlay import make_upper, mount_overlay
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.pulling.layer_shapes import BASE, IMAGES, REFUSED
from tests.needs import needs, needs_root
from tests.unit.agents.images.archives import archive, entry

pytestmark = [needs_root, needs("containerd", "ctr")]
_SETTINGS = """version = 2
root = "{0}/root"
state = "{0}/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
grpc.address = "{0}/s"
"""


@pytest.fixture
def ctr(tmp_path_factory):
    """Runs a command of a containerd of this test's own, and returns its complaint if it fails."""
    folder = tmp_path_factory.mktemp("c")
    (folder / "settings").write_text(_SETTINGS.format(folder))

    async def run(*words):
        command = await asyncio.create_subprocess_exec(
            "ctr", "--address", folder / "s", *words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        )
        _, said = await command.communicate()
        return said.decode() if command.returncode else ""

    with subprocess.Popen(["containerd", "-c", folder / "settings", "-l", "error"]) as daemon:
        yield run
        daemon.kill()


def contents(path):
    with open(os.open(path, os.O_RDONLY | os.O_NOATIME), "rb") as file:
        return digest_of(file.read())


def listing(root):
    """By path: all that a program can see of a file. A directory's times are those of the unpacking."""
    found, first_names = {}, {}
    for path in sorted(Path(top, name) for top, folders, files in os.walk(root) for name in folders + files):
        name, status = str(path.relative_to(root)), path.lstat()
        names = os.listxattr(path, follow_symlinks=False)
        attributes = {
            each: os.getxattr(path, each, follow_symlinks=False) for each in names if ".overlay." not in each
        }
        found[name] = [
            stat.filemode(status.st_mode),
            status.st_uid,
            status.st_gid,
            status.st_rdev,
            attributes,
        ]
        if not stat.S_ISDIR(status.st_mode):
            found[name] += status.st_mtime_ns, first_names.setdefault(status.st_ino, name)
        if stat.S_ISREG(status.st_mode):
            found[name] += status.st_atime_ns, contents(path)
        elif stat.S_ISLNK(status.st_mode):
            found[name].append(os.readlink(path))
    return found


@contextlib.contextmanager
def unmounting(path):
    try:
        yield path
    finally:
        syscalls.unmount(str(path))


def shown(image, folder):
    make_upper(f"{folder}/upper")
    mount_overlay(str(folder), list(image.layers[::-1]), f"{folder}/upper", "")
    with unmounting(folder):
        return listing(folder)


async def test_layers_of_every_shape(node, registry, ctr, tmp_path):
    for name, layers in IMAGES.items():
        registry.push(f"{name}:1", layers)
        reference, at = f"{registry.address}/{name}:1", tmp_path / name
        at.mkdir()
        assert await ctr("images", "pull", "--plain-http", reference) == "", name
        assert await ctr("images", "mount", reference, at) == "", name
        with unmounting(at):
            theirs = listing(at)
        image = await node.ensure(reference)
        assert shown(image, at) == theirs, name
        assert listing(await node.images.flatten(image)) == theirs, name
    for name, layers in REFUSED.items():
        registry.push(f"{name}:1", layers)
        assert "failed to extract" in await ctr(
            "images", "pull", "--plain-http", f"{registry.address}/{name}:1"
        )
        with pytest.raises(ImageFailure, match="is refused"):
            await node.ensure(f"r.test/{name}:1")


async def test_an_image_has_as_many_layers_as_overlayfs_stacks(node, registry, tmp_path):
    layers = [archive(entry(f"{at}"), entry(f".wh.{at - 1}"), entry(f"tmp/{at}")) for at in range(220)]
    registry.push("tall:1", [BASE, *layers])
    (tmp_path / "at").mkdir()
    found = shown(await node.ensure("r.test/tall:1"), tmp_path / "at")
    assert [name for name in found if name.isdigit()] == ["219"]
    assert (found["tmp"][0], sum(name.startswith("tmp/") for name in found)) == ("drwxrwxrwt", 220)
