"""Images with layers of every shape that build tools make, and of some that only careless ones do."""

import struct
import tarfile

from tests.unit.agents.images.archives import (
    archive,
    device,
    directory,
    entry,
    hard_link,
    patched,
    sparse,
    symlink,
    xattrs,
)

_ANYBODY = 0xFFFFFFFF
# The owner, the user 1000, the group, the mask and all others.
_RIGHTS = [(1, 7, _ANYBODY), (2, 6, 1000), (4, 5, _ANYBODY), (16, 7, _ANYBODY), (32, 0, _ANYBODY)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *each) for each in _RIGHTS)
NET_RAW = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)
_ATTRIBUTES = {
    "user.a": b"1",
    "user.empty": b"",
    "security.ima": b"\x03\x02",
    "system.posix_acl_access": ACL,
    "trusted.overlay.opaque": b"y",
    "com.apple.provenance": b"1",
}
_LONG = "long/" + "n" * 120

BASE = archive(
    directory("tmp", 0o1777),
    directory("usr"),
    directory("usr/lib", 0o751, gid=7),
    entry("usr/lib/libc"),
    symlink("lib", "usr/lib"),
    directory("home", 0o711),
    directory("home/u", 0o2770, uid=5, gid=6, pax_headers=xattrs(_ATTRIBUTES)),
    directory("home/u/inner", 0o700, uid=5),
    *map(entry, ("home/u/old", "home/u/inner/old", "file", "home/.wh.never-there", "deleted")),
)
_SHAPES = {
    "devices": [
        device("chroot/dev/null", "c", 1, 3, mode=0o666),
        device("chroot/dev/disk", "b", 259, 70000, mode=0o660, gid=6),
        hard_link("chroot/dev/twin", "chroot/dev/null", mode=0o666),
        device("dev/zero", "c", 1, 5),
        device("deleted", "c", 0, 0),
        entry("pipe", type=tarfile.FIFOTYPE, mode=0o620, uid=3, pax_headers=xattrs({"user.a": b"1"})),
    ],
    "names": [
        *map(
            entry, ("a/../b", "/absolute", "../../above", "./c//d/./e", "f/..", "caf\udce9", _LONG, "tab\t")
        ),
        hard_link("g", "/x/../../b"),
    ],
    "own-links": [
        directory("real"),
        *(symlink("relative", "real"), symlink("absolute", "/real"), symlink("real/up", "../../../real")),
        *(symlink("dangling", "made/on/the/way"), symlink("chain", "absolute/up"), symlink("root", "/")),
        *map(entry, ("relative/a", "absolute/b", "real/up/c", "dangling/d", "chain/e/f", "root/g")),
        *(hard_link("h", "chain/a"), directory("relative/i", 0o700), entry("root/.wh.file")),
    ],
    "lower-links": [entry("lib/module")],
    "implied-parents": [
        *map(entry, ("tmp/a", "home/u/inner/b", "file/c", "new/d")),
        *(directory("shared", 0o2775, gid=9), entry("shared/e/f/g")),
    ],
    "root": [directory("./", 0o700, uid=5), entry("."), entry("a"), entry(".wh..wh..opq")],
    "opaque-first": [directory("home/u"), entry("home/u/.wh..wh..opq"), entry("home/u/inner/new")],
    "opaque-last": [entry("home/u/inner/new"), entry("home/.wh..wh..opq"), directory("home")],
    "whiteouts": [
        *map(entry, (".wh.file", ".wh.lib", "home/u/.wh.inner", ".wh.absent", ".wh.deleted", ".wh.usr")),
        *(entry("deleted", b"again"), directory("usr")),
    ],
    "aufs": [
        *(entry(".wh..wh.aufs"), directory(".wh..wh.orph")),
        *(entry(".wh..wh.plnk/1.2", b"x"), hard_link("linked", ".wh..wh.plnk/1.2")),
    ],
    "repeated": [
        *(entry("a", b"1"), hard_link("b", "a"), entry("a", b"22")),
        *(directory("c", 0o700), entry("c/kept"), directory("c", 0o750, uid=4)),
        *(entry("d/e/lost"), entry("d", b"file"), entry("f/lost"), symlink("f", "c")),
        *(entry("home"), directory("home"), symlink("g", "c"), directory("g")),
    ],
    "hard-links": [
        *(entry("a", b"1"), hard_link("b", "a", mode=0o4750, uid=2, mtime=9)),
        *(symlink("c", "a"), hard_link("d", "c", mode=0o600, uid=3)),
    ],
    "attributes": [
        entry("ping", mode=0o750, pax_headers=xattrs(_ATTRIBUTES | {"security.capability": NET_RAW})),
        directory("journal", 0o2755, pax_headers=xattrs(_ATTRIBUTES | {"system.posix_acl_default": ACL})),
        *(entry("journal/heir"), directory("journal/heirs")),
        symlink("link", "ping", pax_headers=xattrs({"user.a": b"2", "security.ima": b"\x03"})),
        entry(
            "text", pax_headers={"SCHILY.acl.access": "user::rw-,user:5:r--,group::r--,mask::r--,other::-"}
        ),
    ],
    "numbers": [
        *(entry(f"owner{uid}", uid=uid, gid=uid) for uid in (1 << 21, 4_000_000_000, (1 << 32) + 5, -1)),
        *(entry(f"time{time}", mtime=time) for time in (-5, 1.25, 1 << 33, 1 << 40)),
        entry("read-later", mtime=5, pax_headers={"atime": "77.5"}),
    ],
    "sparse": [
        *(sparse(form, 300_000, {5: b"a", 70_000: b"b" * 600}, form) for form in ("0.0", "0.1", "1.0")),
        sparse("all-hole", 1 << 20, {1 << 20: b""}, "1.0"),
        sparse("many", 1 << 20, {at << 12: b"x" for at in range(200)}, "1.0"),
    ],
}
_DIALECTS = [
    tarfile.TarInfo.create_pax_global_header({"comment": "a commit", "uid": "9"}),
    archive(entry(_LONG, b"gnu", uid=1 << 30), symlink("far", _LONG), format=tarfile.GNU_FORMAT),
    archive(entry("ustar/" + "p" * 90 + "/" + "n" * 90), format=tarfile.USTAR_FORMAT),
    patched(entry("v7/", mode=0o700), {156: b"\0", 257: bytes(8)}),
    patched(entry("v7/file", b"old"), {100: b"   640 \0", 156: b"\0", 257: bytes(8)}),
    patched(entry("sign\udce9d"), {}, signed=True),
    patched(entry("name"), {345: b"s" * 131 + b"%011o " % 7 * 2, 508: b"tar\0"}),
    patched(entry("name"), {257: b"ustar  \0", 345: b"old-go"}),
    archive(directory("sized", size=512), entry("typed", mode=0o100600), entry("slash/", b"x")),
]

# The layers of each image, the base first.
IMAGES = {name: [BASE, archive(*entries) + bytes(1024)] for name, entries in _SHAPES.items()} | {
    "base-alone": [BASE],
    "dialects": [BASE, b"".join(_DIALECTS)],
    "ends": [
        BASE,
        b"",
        bytes(512),
        archive(entry("a", b"1"))[:513],
        archive(entry("b")) + bytes(1024) + b"junk",
    ],
    "implied-twice": [BASE, archive(entry("home/u/a")), archive(entry("tmp/b")), archive(entry("home/u/c"))],
    "layer-twice": [BASE, archive(entry("a")), archive(entry(".wh.a"), entry("b")), archive(entry("a"))],
}
REFUSED = {
    "hard-link-to-lower": [BASE, archive(hard_link("a", "file"))],
    "through-a-file": [BASE, archive(entry("a"), entry("a/b"))],
    "circle": [BASE, archive(symlink("a", "b"), symlink("b", "a"), entry("a/c"))],
    "gap": [BASE, archive(entry("a")) + bytes(512) + archive(entry("b"))],
}
