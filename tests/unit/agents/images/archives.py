"""Layers with exactly the entries that a test names, in that order."""

import io
import tarfile

from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.manifests import Descriptor
from orchestra_agent.images.puller.plans import Layer
from orchestra_agent.images.puller.unpacking import unpack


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


def archive(*entries, format=tarfile.PAX_FORMAT):
    """Without the two empty blocks of the end, so that archives can be joined."""
    return b"".join(info.tobuf(format) + data + bytes(-len(data) % 512) for info, data in entries)


def unpacked(folder, data, blob=None, chunk_bytes=1 << 16):
    """The directory with the files. blob: the compressed data."""
    blob = data if blob is None else blob
    folder.mkdir()
    file = io.BytesIO(blob)
    layer = Layer(Descriptor("", digest_of(blob), len(blob)), digest_of(data))
    unpack(iter(lambda: file.read(chunk_bytes), b""), layer, folder)
    return folder / "fs"
