"""An archive touches nothing outside its folder, and a small one causes little work."""

import gzip
import os
import tarfile

import pytest

from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra_agent.images.puller.limits import Refused
from orchestra_agent.images.puller.plans import Layer
from orchestra_agent.images.puller.unpacking import unpack
from tests.unit.agents.images.archives import archive, directory, entry, hard_link, symlink, unpacked

ESCAPES = {
    "dots": (lambda out: [entry("a/../../../out/file", b"x")], "'..'"),
    "dots in pax": (lambda out: [entry("a", pax_headers={"path": "../../out/new"})], "'..'"),
    "absolute link": (lambda out: [symlink("a", out), entry("a/file", b"x")], "leads through"),
    "relative link": (lambda out: [symlink("a", "../../out"), directory("a/b/c")], "leads through"),
    "swapped directory": (lambda out: [directory("a"), symlink("a", out), entry("a/new")], "leads through"),
    "swapped parent": (lambda out: [directory("a/file"), symlink("a", out)], "not empty"),
    "linked link": (lambda out: [symlink("a", out), hard_link("b", "a"), entry("b/new")], "leads through"),
    "whiteout of dots": (lambda out: [entry(".wh...")], "names no file"),
    "root as link": (lambda out: [symlink(".", out), entry("new")], "has to be a directory"),
    "hard link": (lambda out: [hard_link("a", out / "file")], "no file of this layer"),
    "hard link by dots": (lambda out: [hard_link("a", "../../out/file")], "'..'"),
    "hard link by link": (lambda out: [symlink("a", out), hard_link("b", "a/file")], "no file of this layer"),
    "block device": (lambda out: [entry("disk", type=tarfile.BLKTYPE)], "device"),
    "character device": (lambda out: [entry("devious/c", type=tarfile.CHRTYPE)], "device"),
    "depth": (lambda out: [entry("a/" * 1000 + "b")], "levels"),
    "long name": (lambda out: [entry("a" * 300)], "too long"),
    "owner": (lambda out: [entry("a", uid=1 << 40)], "out of range"),
    "huge header": (lambda out: [entry("a", type=tarfile.XHDTYPE, size=1 << 32)], "bytes of headers"),
    "endless headers": (lambda out: [entry("a", type=tarfile.XHDTYPE)] * 300, "bytes of headers"),
    "sparse": (lambda out: [entry("a", pax_headers={"GNU.sparse.major": "1"})], "sparse"),
    "cut off": (lambda out: [entry("a", size=1000)], "ends within"),
}


@pytest.fixture
def out(tmp_path):
    """A folder beside the layer, which has to stay as it is."""
    folder = tmp_path / "out"
    folder.mkdir()
    (folder / "file").write_text("mine")

    def state():
        found = map(os.stat, (folder, *folder.iterdir()))
        return [(*each[:7], each.st_mtime_ns, each.st_ctime_ns) for each in found], os.listxattr(folder)

    before = state()
    yield folder
    assert state() == before


@pytest.mark.parametrize("name", ESCAPES)
def test_it_is_refused(tmp_path, out, name):
    entries, why = ESCAPES[name]
    with pytest.raises(Refused, match=why):
        unpacked(tmp_path / "l", archive(*entries(out)))


def test_an_entry_replaces_a_link_and_an_absolute_path_stays_inside(tmp_path, out):
    data = archive(
        *(symlink("a", out / "file", uid=5), hard_link("h", "a", mode=0o777), entry("a", b"x")),
        *(symlink("b", out), directory("b", 0o777), entry("b/file", b"y")),
        *(directory("c", 0o777), symlink("c", out), entry(f"{out}/file", b"z")),
    )
    root = unpacked(tmp_path / "l", data)
    assert [(root / name).read_text() for name in ("a", "b/file", f".{out}/file")] == ["x", "y", "z"]


def test_whiteouts_below_a_link_a_file_or_a_whiteout_do_nothing(tmp_path, out):
    below = [entry(f"{top}/{name}") for top in "abc" for name in (".wh.file", ".wh..wh..opq", "d/.wh.e")]
    root = unpacked(tmp_path / "l", archive(symlink("a", out), entry("b"), entry(".wh.c"), *below))
    assert [(root / "a").is_symlink(), (root / "b").is_file(), (root / "c").is_char_device()] == [True] * 3


@pytest.mark.parametrize("wrong", ["its digest", "the diff id"])
def test_both_digests_cover_the_bytes_after_the_end(tmp_path, wrong):
    data = archive(entry("a")) + bytes(1024)
    digests = [digest_of(data), digest_of(data + b"more")]
    digest, diff_id = digests if wrong == "its digest" else digests[::-1]
    with pytest.raises(Refused, match=wrong):
        unpack(iter([data, b"more"]), Layer(Descriptor("", digest, len(data) + 4), diff_id), tmp_path)


def refuse(chunks, why, folder):
    """chunks: of a blob of 10 MB."""
    with pytest.raises(Refused, match=why):
        unpack(chunks, Layer(Descriptor("", digest_of(b""), 10_000_000), digest_of(b"")), folder)


def test_a_file_of_10_gb_is_refused_by_its_header(tmp_path):
    chunks = iter([gzip.compress(archive(entry("a", size=10**10))), *[gzip.compress(bytes(10**6))] * 10_000])
    refuse(chunks, "unpacks to more than", tmp_path)
    assert len(list(chunks)) == 10_000
