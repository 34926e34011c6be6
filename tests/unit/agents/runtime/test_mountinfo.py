"""The parser of mountinfo reads back whatever the kernel writes, and nothing makes it raise."""

import os
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux import mountinfo

PIECES = [b" ", b"\t", b"\n", b"\r", b"\x0b", b"\\", b"040", b"-", b" - ", b"#", b"\xff", "é\u2028".encode()]
NAMES = st.lists(st.sampled_from(PIECES) | st.binary(max_size=2), max_size=5).map(
    lambda pieces: b"".join(pieces).replace(b"/", b"")
)
TAGS = st.lists(st.sampled_from(["shared:1", "master:22", "propagate_from:3", "unbindable"]), max_size=3)


def escaped(field: bytes, special: bytes = b" \t\n\\") -> bytes:
    """Escapes a field as the kernel's seq_escape does."""
    return b"".join(b"\\%03o" % byte if byte in special else bytes([byte]) for byte in field)


@given(st.lists(st.tuples(NAMES, NAMES, NAMES, TAGS, st.booleans()), max_size=3))
def test_a_table_is_read_back(rows) -> None:
    table, expected = b"", []
    for root, point, source, tags, is_deleted in rows:
        paths = escaped(b"/" + root) + (b"//deleted" if is_deleted else b""), escaped(b"/" + point)
        before = b"31 1 0:27", *paths, b"rw,relatime", *map(str.encode, tags)
        table += b" ".join((*before, b"- fuse.a", escaped(source, b" \t\n\\#"), b"rw,unc=a b\n"))
        expected.append((b"/" + root, b"/" + point, source, tags))
    mounts = mountinfo.parse(table)
    assert [(*map(os.fsencode, (it.root, it.point, it.source)), it.tags) for it in mounts] == expected
    for each in mounts:
        assert (each.id, each.device, each.type) == (31, "0:27", "fuse.a")
        assert each.super_options == ["rw", "unc=a b"]
        assert mountinfo.printable(each.point).encode()


@given(st.lists(st.sampled_from([*PIECES, b"1 2 0:3 / /a rw", b"\\777", b"\\8", b"7", b"- a b c"])))
def test_no_input_raises(pieces) -> None:
    mounts = mountinfo.parse(b"".join(pieces) + b"\n1 2 0:3 / /last rw - tmpfs  rw\n")
    assert (mounts[-1].point, mounts[-1].source) == ("/last", "")


def test_control_groups_are_found_beside_odd_mounts_and_under_odd_names(tmp_path: Path) -> None:
    (tmp_path / "mountinfo").write_bytes(
        b"1 0 0:1 / /mnt rw - tmpfs  rw\n2 1 0:2 /a\\040b /my\\040groups rw shared:1 - cgroup2  rw\n"
    )
    (tmp_path / "cgroup").write_bytes(b"0::/a b/c:\r\xff\n")
    assert cgroupfs.own_groups(str(tmp_path)) == {"": ("/my groups", os.fsdecode(b"/my groups/c:\r\xff"))}
    assert cgroupfs.own_groups(str(tmp_path / "ended")) == {}
