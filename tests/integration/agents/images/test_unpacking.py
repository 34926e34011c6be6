"""What a layer becomes on the disk, and what a stack of layers shows."""

import gzip
import os
import random
import stat
import struct
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import pytest

from orchestra_agent.images.puller import stacks
from tests.needs import needs_root
from tests.unit.agents.images.archives import archive, directory, entry, hard_link, symlink, unpacked

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

LONG = "ü" * 40 + "/" + "n" * 90
CONTENTS = random.Random(1).randbytes(3000) + bytes(700_000) + b"x" + bytes(700_000)
LISTING = r"find . -mindepth 1 -printf '%P %y %m %U %l\n' -type f -printf '%P has %s\n' | sort"


def shell(line, folder):
    return subprocess.check_output(["unshare", "-m", "sh", "-ec", line], cwd=folder, text=True).splitlines()


@pytest.mark.parametrize("format", [tarfile.USTAR_FORMAT, tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
@pytest.mark.parametrize("compress", [bytes, gzip.compress, zstd.compress])
def test_every_format_gives_the_same_files(tmp_path, format, compress):
    entries = entry(LONG, CONTENTS), entry("/a", b"1"), hard_link("./b", "a", mtime=7), symlink("c", "/a")
    data = archive(*entries, format=format) + bytes(10240)
    root = unpacked(tmp_path / "l", data, compress(data[:700]) + compress(data[700:]), chunk_bytes=333)
    assert (root / LONG).read_bytes() == CONTENTS
    assert (root / "a").samefile(root / "b")
    assert (root / "a").stat().st_mtime == 7
    assert os.readlink(root / "c") == "/a"


@pytest.mark.parametrize(
    "options", ["-Hgnu", "-Holdgnu", *(f"-Hpax --sparse-version={v}" for v in (0.0, 0.1, 1.0))]
)
def test_sparse_files_of_gnu_tar_keep_their_holes(tmp_path, options):
    name = "n" * 120
    with (tmp_path / name).open("wb") as file:
        for at in range(40):
            os.pwrite(file.fileno(), b"%d" % at, at << 16)
        file.truncate(3 << 20)
    (tmp_path / "next").write_text("1")
    data = subprocess.check_output(["tar", "-cS", *options.split(), name, "next"], cwd=tmp_path)
    assert len(data) < 1 << 20
    root = unpacked(tmp_path / "l", data, chunk_bytes=1000)
    assert sorted(os.listdir(root)) == ["next", name]
    assert (root / name).read_bytes() == (tmp_path / name).read_bytes()
    assert (root / name).stat().st_blocks * 512 < 1 << 20


@needs_root
def test_root_keeps_owners_modes_times_and_capabilities_and_no_mark_of_overlayfs(tmp_path):
    capability = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)
    marks = dict.fromkeys(
        ("trusted.overlay.opaque", "user.overlay.redirect", "trusted.overlay.metacopy"), "y"
    )
    xattrs = {
        f"SCHILY.xattr.{k}": v for k, v in (marks | {"security.capability": capability.decode()}).items()
    }
    data = archive(
        directory("d", 0o2550, uid=3, gid=4, mtime=5, pax_headers=xattrs),
        entry("d/ping", b"x", mode=0o4711, uid=3_000_000, gid=8, mtime=1.5, pax_headers=xattrs),
        symlink("d/link", "ping", uid=9, mtime=2),
        entry("dev/null", type=tarfile.CHRTYPE, devmajor=1, devminor=3),
        entry("pipe", type=tarfile.FIFOTYPE),
    )
    root = unpacked(tmp_path / "l", data)
    found = [(root / name).lstat() for name in ("d", "d/ping", "d/link", "pipe")]
    assert [(stat.filemode(s.st_mode), s.st_uid, s.st_gid, s.st_mtime) for s in found] == [
        ("dr-xr-s---", 3, 4, 5),
        ("-rws--x--x", 3_000_000, 8, 1.5),
        ("lrwxrwxrwx", 9, 0, 2),
        ("prw-r--r--", 0, 0, 0),
    ]
    assert os.getxattr(root / "d/ping", "security.capability") == capability
    assert not marks.keys() & {*os.listxattr(root / "d"), *os.listxattr(root / "d/ping")}
    assert (root / "dev/null").stat().st_rdev == os.makedev(1, 3)


@needs_root
def test_the_kernel_and_a_flat_copy_show_what_the_layers_mean(tmp_path):
    base = [
        directory("tmp", 0o1777),
        directory("home", 0o711),
        directory("home/u", 0o700, uid=5),
        directory("o/p", 0o700),
    ]
    base += map(entry, ("gone", "tree/a", "o/old", "again/old", "later/old", "to-dir", "to-link/a", "kept"))
    upper = [
        *map(entry, ("tmp/x", "home/u/x", ".wh.gone", ".wh.tree", "o/p/new", "o/.wh..wh..opq", "to-dir/a"))
    ]
    upper += [*map(entry, (".wh.again", "again/new", "later/new", ".wh.later")), symlink("to-link", "/tmp")]
    layers = [
        base,
        upper,
        [entry("kept", b"2"), entry(".wh.kept")],
    ]
    folders = [unpacked(tmp_path / str(at), archive(*each)).parent for at, each in enumerate(layers)]
    stack = list(map(stacks.read_layer, folders))
    assert not stacks.make_directory_fixup_layer(stack[:1], tmp_path / "top")
    assert stacks.make_directory_fixup_layer(stack, tmp_path / "top")
    lower = [*(str(each.files) for each in stack), str(tmp_path / "top")]
    stacks.flatten(lower, tmp_path / "flat")

    shown = shell(
        f"mkdir m; mount -t overlay -o lowerdir={':'.join(lower[::-1])} none m; cd m; {LISTING}", tmp_path
    )
    assert shown == shell(LISTING, tmp_path / "flat")
    files = {line.split()[0] for line in shown if " f " in line}
    assert files == {"tmp/x", "home/u/x", "o/p/new", "to-dir/a", "again/new", "later/new", "kept"}
    assert {"tmp d 1777 0 ", "home d 711 0 ", "home/u d 700 5 ", "o/p d 700 0 ", "kept has 1"} <= set(shown)


_AS_USER = """
import os, pathlib, sys
from tests.unit.agents.images.archives import *
from orchestra_agent.images.puller.stacks import flatten
from orchestra_agent.node.tree_removal import remove_tree
if os.geteuid() == 0:
    os.setuid(65534)
here = pathlib.Path(sys.argv[1])
entries = directory("d", 0), directory("d/e", 0o555), entry("d/e/f", b"1", mode=0, uid=7)
root = unpacked(here / "l", archive(*entries, entry("d/.wh..wh..opq"), entry("d/.wh.g")))
assert os.listdir(unpacked(here / "l/2", archive(device("null", "c", 1, 3), hard_link("twin", "null")))) == []
assert os.getxattr(root / "d", "user.overlay.opaque") == b"y"
assert (root / "d/g").is_char_device()
flatten([str(root)], here / "l/flat")
assert (here / "l/flat/d/e/f").stat().st_uid == os.geteuid()
remove_tree(here / "l")
"""


def test_an_ordinary_user_unpacks_and_removes_read_only_directories():
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o777)
        subprocess.run([sys.executable, "-c", _AS_USER, folder], check=True)
        assert os.listdir(folder) == []


@needs_root
def test_on_overlayfs_a_socket_stands_in_for_a_whiteout(tmp_path):
    Path(tmp_path, "try.py").write_text(
        "import pathlib\nfrom tests.unit.agents.images.archives import *\n"
        "unpacked(pathlib.Path('m/l'), archive(entry('.wh.a')))"
    )
    mount = "mkdir l u w m; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w none m"
    assert shell(f"{mount}; {sys.executable} try.py; stat -c %F m/l/fs/a", tmp_path)[-1] == "socket"
