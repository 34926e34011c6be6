"""An archive touches nothing outside its folder, and a small one causes little work."""

import gzip
import os
import tarfile
from contextlib import suppress

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra_agent.images.puller import limits
from orchestra_agent.images.puller.layers import unpack
from orchestra_agent.images.puller.limits import LayerRejected
from orchestra_agent.images.puller.plans import ImageLayer
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.runtime.spawner.filesystem import image_rootfs
from tests.unit.agents.images.archives import archive, directory, entry, hard_link, sparse, symlink, unpacked

ESCAPES = {
    "through a file": (lambda out: [entry("a"), entry("a/b/c")], "leads through 'a', which is no directory"),
    "circle": (lambda out: [symlink("a", "b"), symlink("b", "a"), entry("a/c")], "too many links"),
    "growing link": (lambda out: [symlink("a", "a/b/c"), entry("a/c")], "levels"),
    "whiteout of dots": (lambda out: [entry(".wh...")], "names no file"),
    "hard link": (lambda out: [hard_link("a", out / "file")], "no file of this layer"),
    "hard link by dots": (lambda out: [hard_link("a", "../../out/file")], "no file of this layer"),
    "hard link by link": (lambda out: [symlink("a", out), hard_link("b", "a/file")], "no file of this layer"),
    "hard link to what it replaces": (lambda out: [entry("a/b"), hard_link("a", "a/b")], "no file of this"),
    "depth": (lambda out: [entry("a/" * 1000 + "b")], "levels"),
    "long name": (lambda out: [entry("a" * 300)], "too long"),
    "huge header": (lambda out: [entry("a", type=tarfile.XHDTYPE, size=1 << 32)], "bytes of headers"),
    "endless headers": (lambda out: [entry("a", type=tarfile.XHDTYPE)] * 5000, "bytes of headers"),
    "a petabyte of holes": (lambda out: [sparse("a", 1 << 50, {0: b"x"}, "1.0")], "longer than 128 GiB"),
    "many long holes": (lambda out: [sparse("a", 100 << 30, {0: b"x"}, "0.1")] * 2, "longer than 128 GiB"),
    "fragments that overlap": (lambda out: [sparse("a", 9, {0: b"abc", 1: b"d"}, "0.0")], "damaged"),
    "fragment behind the end": (lambda out: [sparse("a", 9, {9: b"a"}, "1.0")], "damaged"),
    "fragment before the start": (lambda out: [sparse("a", 9, {-1: b"a"}, "1.0")], "damaged"),
    "cut off": (lambda out: [entry("a", size=1000)], "ends within"),
}

# Each leaves `out/file` or `out/new` in the layer, below the path of `out` if that is absolute.
INSIDE = {
    "dots": lambda out: [entry("a/../../../out/file")],
    "dots in pax": lambda out: [entry("a", pax_headers={"path": "../../out/new"})],
    "absolute link": lambda out: [symlink("a", out), entry("a/file")],
    "relative link": lambda out: [symlink("a", "../../out"), directory("a/new/c")],
    "link with two slashes": lambda out: [symlink("a", f"/{out}"), entry("a/file")],
    "swapped directory": lambda out: [directory("a"), symlink("a", out), entry("a/new")],
    "swapped parent": lambda out: [directory("a/b"), symlink("a", out.parent), entry("a/out/new")],
    "swapped subtree": lambda out: [directory("a/out"), symlink("a", out.parent), entry("a/out/new")],
    "linked link": lambda out: [symlink("a", out), hard_link("b", "a", mode=0, uid=5), entry("b/new")],
    "root as link": lambda out: [symlink(".", out), entry("out/new")],
    "whiteout": lambda out: [symlink("a", out), entry("a/.wh.file"), entry("a/.wh..wh..opq")],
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
    with pytest.raises(LayerRejected, match=why):
        unpacked(tmp_path / "l", archive(*entries(out)))


@pytest.mark.parametrize("name", INSIDE)
def test_it_stays_inside(tmp_path, out, name):
    root = unpacked(tmp_path / "l", archive(*INSIDE[name](out)))
    (inner,) = (each for each in (root / "out", root / f".{out}") if each.exists())
    assert os.listdir(inner) in (["file"], ["new"])


_NAMES = st.lists(st.sampled_from(["a", "b", "out", "file", "..", "", ".wh.a", ".wh..wh..opq"]), max_size=3)
_ENTRIES = st.tuples(st.sampled_from(b"01256"), _NAMES, _NAMES, st.sampled_from(["", "../../", "{}/"]))


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=200)
@given(st.lists(_ENTRIES, max_size=8))
def test_no_mix_of_links_and_dots_leads_outside(tmp_path, out, drawn):
    common = {"mode": 0o777, "uid": 5, "pax_headers": {"SCHILY.xattr.user.a": "b"}}
    entries = [
        entry(
            "/".join(name), type=bytes([kind]), linkname=start.format(tmp_path) + "/".join(target), **common
        )
        for kind, name, target, start in drawn
    ]
    with suppress(LayerRejected):
        unpacked(tmp_path / "l", archive(*entries))
    assert sorted(os.listdir(tmp_path)) == ["l", "out"]
    assert set(os.listdir(tmp_path / "l")) <= {"fs", "facts.json"}
    remove_tree(tmp_path / "l")


def test_a_long_sparse_file_takes_no_room(tmp_path):
    root = unpacked(tmp_path / "l", archive(sparse("lastlog", 30 << 30, {20 << 30: b"x"}, "1.0")))
    # A node without overlayfs makes such a copy of an image's /tmp, in memory.
    image_rootfs._copy(str(root), str(tmp_path / "copy"))
    for folder in (root, tmp_path / "copy"):
        with (folder / "lastlog").open("rb") as file:
            status, data = os.fstat(file.fileno()), os.pread(file.fileno(), 3, (20 << 30) - 1)
        assert (status.st_size, status.st_blocks < 1000, data) == (30 << 30, True, b"\0x\0")


def test_fragments_count_with_the_blocks_that_they_take(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "_BASE_BYTES_ALLOWANCE", 0)
    data = archive(sparse("a", 1 << 30, {at << 12: b"x" for at in range(1000)}, "1.0"))
    with pytest.raises(LayerRejected, match="unpacks to more than"):
        unpacked(tmp_path / "l", data)


def test_an_entry_replaces_a_link_and_an_absolute_path_stays_inside(tmp_path, out):
    data = archive(
        *(symlink("a", out / "file", uid=5), hard_link("h", "a", mode=0o777), entry("a", b"x")),
        *(symlink("b", out), directory("b", 0o777), entry("b/file", b"y")),
        *(directory("c", 0o777), symlink("c", out), entry(f"{out}/file", b"z")),
    )
    root = unpacked(tmp_path / "l", data)
    assert [(root / name).read_text() for name in ("a", "b/file", f".{out}/file")] == ["x", "y", "z"]


def test_whiteouts_below_a_file_or_a_whiteout_do_nothing(tmp_path, out):
    below = [entry(f"{top}/{name}") for top in "bc" for name in (".wh.file", ".wh..wh..opq", "d/.wh.e")]
    root = unpacked(tmp_path / "l", archive(entry("b"), entry(".wh.c"), *below))
    assert [(root / "b").is_file(), (root / "c").is_char_device()] == [True] * 2


@pytest.mark.parametrize("wrong", ["its digest", "the diff id"])
def test_both_digests_cover_the_bytes_after_the_end(tmp_path, wrong):
    data = archive(entry("a")) + bytes(1024)
    digests = [digest_of(data), digest_of(data + b"more")]
    digest, diff_id = digests if wrong == "its digest" else digests[::-1]
    with pytest.raises(LayerRejected, match=wrong):
        unpack(iter([data, b"more"]), ImageLayer(Descriptor("", digest, len(data) + 4), diff_id), tmp_path)


def refuse(chunks, why, folder):
    """chunks: of a blob of 10 MB."""
    with pytest.raises(LayerRejected, match=why):
        unpack(chunks, ImageLayer(Descriptor("", digest_of(b""), 10_000_000), digest_of(b"")), folder)


def test_a_file_of_10_gb_is_refused_by_its_header(tmp_path):
    chunks = iter([gzip.compress(archive(entry("a", size=10**10))), *[gzip.compress(bytes(10**6))] * 10_000])
    refuse(chunks, "unpacks to more than", tmp_path)
    assert len(list(chunks)) == 10_000
