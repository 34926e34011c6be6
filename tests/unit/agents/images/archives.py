"""Layers with exactly the entries that a test names, in that order."""

import io
import tarfile

from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra_agent.images.puller.layers import unpack
from orchestra_agent.images.puller.plans import ImageLayer


def entry(name, data=b"", **fields):
    info = tarfile.TarInfo(name)
    for key, value in {"size": len(data), **fields}.items():
        setattr(info, key, value)
    return info, data


def directory(name, mode=0o755, **fields):
    return entry(name, type=tarfile.DIRTYPE, mode=mode, **fields)


def symlink(name, target, **fields):
    return entry(name, type=tarfile.SYMTYPE, linkname=str(target), **fields)


def hard_link(name, target, **fields):
    return entry(name, type=tarfile.LNKTYPE, linkname=str(target), **fields)


def device(name, kind, major, minor, **fields):
    """kind: "b" or "c"."""
    kinds = {"b": tarfile.BLKTYPE, "c": tarfile.CHRTYPE}
    return entry(name, type=kinds[kind], devmajor=major, devminor=minor, **fields)


def xattrs(values):
    """The pax headers for extended attributes."""
    return {f"SCHILY.xattr.{name}": each.decode(errors="surrogateescape") for name, each in values.items()}


class _Records(dict):
    """Pax headers in which a key may repeat."""

    def __init__(self, pairs):
        super().__init__(pairs)
        self.items = lambda: pairs

    def copy(self):
        return self


def sparse(name, size, fragments, form):
    """A sparse file in a pax form of GNU tar: "0.0", "0.1" or "1.0". fragments: the data by offset."""
    numbers = [str(each) for at, data in fragments.items() for each in (at, len(data))]
    data, count = b"".join(fragments.values()), str(len(fragments))
    records = [("size", str(size)), ("numblocks", count)]
    if form == "0.0":
        records += zip(["offset", "numbytes"] * len(fragments), numbers, strict=True)
    elif form == "0.1":
        records += [("name", name), ("map", ",".join(numbers))]
    else:
        records = [("major", "1"), ("minor", "0"), ("name", name), ("realsize", str(size))]
        lines = "\n".join([count, *numbers, ""]).encode()
        data = lines + bytes(-len(lines) % 512) + data
    headers = _Records([(f"GNU.sparse.{key}", value) for key, value in records])
    return entry(name if form == "0.0" else f"GNUSparseFile.0/{name}", data, pax_headers=headers)


def patched(made, changes, signed=False):
    """An archive of one entry, whose header has other bytes at these offsets."""
    data = bytearray(archive(made, format=tarfile.USTAR_FORMAT))
    for at, value in changes.items():
        data[at : at + len(value)] = value
    data[148:156] = b"%06o\0 " % tarfile.calc_chksums(data)[signed]
    return bytes(data)


def archive(*entries, format=tarfile.PAX_FORMAT):
    """Without the two empty blocks of the end, so that archives can be joined."""
    return b"".join(info.tobuf(format) + data + bytes(-len(data) % 512) for info, data in entries)


def unpacked(folder, data, blob=None, chunk_bytes=1 << 16):
    """The directory with the files. blob: the compressed data."""
    blob = data if blob is None else blob
    folder.mkdir()
    file = io.BytesIO(blob)
    layer = ImageLayer(Descriptor("", digest_of(blob), len(blob)), digest_of(data))
    unpack(iter(lambda: file.read(chunk_bytes), b""), layer, folder)
    return folder / "fs"
