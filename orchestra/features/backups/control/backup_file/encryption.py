"""The format of an encrypted backup file, which either the password or the cluster's keys open.

    _MAGIC | the plain file, in encrypted segments | a data archive in clear

Each file has its own random key for AES-256-GCM. A segment authenticates its position and the number of
segments, so none can be moved or dropped. The data archive has that key twice: encrypted with the password
(scrypt), and with the newest key for Secrets (HKDF), which all later keyrings keep. It also has a checksum,
and the caller's public items. Those are not authenticated, so a restore uses the items of the decrypted file.

Both directions can work in place, so that a file with large images needs no room for a second copy.
The functions block, and raise OSError and StorageError.
"""

import hashlib
import os
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from orchestra.features.backups.restic import derived_keys
from orchestra.security.pki.encryption import KEY_BYTES, OVERHEAD_BYTES, seal, unseal
from orchestra.store.persistence.backup_archive import DataArchive, DataArchiveWriter, snapshot_length
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.persistence.errors import Damaged

SEGMENT_BYTES: Final = 1 << 20
_SEALED_BYTES: Final = SEGMENT_BYTES + OVERHEAD_BYTES
_MAGIC: Final = b"orchestra encrypted backup 1\n"
_SALT: Final = "encryption/salt"
_KEY_BY_PASSWORD: Final = "encryption/key-by-password"
_KEY_BY_KEYRING: Final = "encryption/key-by-keyring"
_CHECKSUM: Final = "encryption/sha256"
_REMEDY: Final = "Use another backup."


def is_encrypted(file: Path) -> bool:
    """Whether a file begins like an encrypted backup."""
    return SystemDisk().read(file, 0, len(_MAGIC)) == _MAGIC


def encrypt_in_place(
    file: Path, password: str, secret_keys: Sequence[bytes], public: Iterable[tuple[str, bytes, str]]
) -> None:
    """Encrypts a scratch file, which an interruption destroys. `public` has (name, content, problem)."""
    assert password or secret_keys
    key = os.urandom(KEY_BYTES)
    size = file.stat().st_size
    starts = range(0, size, SEGMENT_BYTES)
    with file.open("r+b") as stream:
        # Segments grow, so only this order overwrites nothing that has yet to be read.
        for index in reversed(range(len(starts))):
            stream.seek(starts[index])
            plain = stream.read(min(SEGMENT_BYTES, size - starts[index]))
            stream.seek(len(_MAGIC) + index * _SEALED_BYTES)
            stream.write(seal(key, plain, _position(index, len(starts))))
        stream.seek(0)
        stream.write(_MAGIC)
    salt = os.urandom(KEY_BYTES)
    with closing(DataArchiveWriter(file)) as archive:
        archive.write(_CHECKSUM, _sha256(file, file.stat().st_size))
        archive.write(_SALT, salt)
        if password:
            archive.write(_KEY_BY_PASSWORD, seal(_from_password(password, salt), key, _MAGIC))
        if secret_keys:
            archive.write(_KEY_BY_KEYRING, seal(_from_secret_key(secret_keys[-1], salt), key, _MAGIC))
        for item in public:
            archive.write(*item)


def file_key(file: Path, password: str = "", secret_keys: Sequence[bytes] = ()) -> bytes | None:
    """Returns the key for `decrypt`, or None if neither the password nor any of the keys opens the file."""
    _segment_starts(file)
    with closing(DataArchive(SystemDisk(), file)) as archive:
        archive.check()
        salt, by_keyring, by_password = map(archive.read, (_SALT, _KEY_BY_KEYRING, _KEY_BY_PASSWORD))
    for secret_key in secret_keys:
        with suppress(ValueError):
            return unseal(_from_secret_key(secret_key, salt), by_keyring, _MAGIC)
    if password and by_password:
        with suppress(ValueError):
            return unseal(_from_password(password, salt), by_password, _MAGIC)
    return None


def has_password(file: Path) -> bool:
    """Whether some password opens a file. Only the keys do if the master could not read its password."""
    with closing(DataArchive(SystemDisk(), file)) as archive:
        return is_encrypted(file) and bool(archive.read(_KEY_BY_PASSWORD))


def replace_password(file: Path, key: bytes, password: str) -> None:
    """Rewrites the end of a scratch file that `has_password`. `key` is its `file_key`. Its size stays."""
    with closing(DataArchive(SystemDisk(), file)) as archive:
        items = [(each.name, b"".join(archive.chunks(each.name)), each.problem) for each in archive.items()]
        by_password = seal(_from_password(password, archive.read(_SALT)), key, _MAGIC)
    os.truncate(file, _segment_starts(file).stop)
    with closing(DataArchiveWriter(file)) as writer:
        for name, content, problem in items:
            writer.write(name, by_password if name == _KEY_BY_PASSWORD else content, problem)


class Segments:
    """Decrypts any part of an encrypted file. `file` only needs to have that file's end."""

    def __init__(self, file: Path, key: bytes) -> None:
        self._file = file
        self._key = key
        self.starts = _segment_starts(file)
        self.plain_size = self.starts.stop - self.starts.start - len(self.starts) * OVERHEAD_BYTES

    def around(self, start: int, stop: int) -> range:
        """Returns the offsets of the whole segments that have a range of the plain file."""
        last = self.starts[(stop - 1) // SEGMENT_BYTES]
        return range(self.starts[start // SEGMENT_BYTES], min(last + _SEALED_BYTES, self.starts.stop))

    def decrypt(self, offset: int, sealed: bytes) -> bytes:
        """Decrypts the whole segments that were read at `offset`."""
        plain = []
        for start in range(0, len(sealed), _SEALED_BYTES):
            position = _position(self.starts.index(offset + start), len(self.starts))
            try:
                plain.append(unseal(self._key, sealed[start : start + _SEALED_BYTES], position))
            except ValueError:
                raise Damaged(self._file, offset + start, "a part does not decrypt", _REMEDY) from None
        return b"".join(plain)


def decrypt(file: Path, key: bytes, target: Path) -> None:
    """Writes the plain backup to `target`, which may be `file` itself."""
    segments = Segments(file, key)
    starts = segments.starts
    target.touch(mode=0o600)
    with file.open("rb") as reader, target.open("r+b") as writer:
        reader.seek(starts.start)
        for start in starts:
            writer.write(segments.decrypt(start, reader.read(min(_SEALED_BYTES, starts.stop - start))))
        writer.truncate()


def check_without_key(file: Path) -> None:
    """Reads the whole file, and compares its checksums. That finds damage, but no forgery."""
    length = _segment_starts(file).stop
    with closing(DataArchive(SystemDisk(), file)) as archive:
        archive.check()
        if archive.read(_CHECKSUM) != _sha256(file, length):
            raise Damaged(file, 0, "the checksum of its encrypted part is wrong", _REMEDY)


def _segment_starts(file: Path) -> range:
    """Returns the segments' offsets. The range stops where the data archive begins."""
    size = file.stat().st_size
    length = snapshot_length(SystemDisk(), file)
    if length is None or not len(_MAGIC) < length < size:
        raise Damaged(file, size, "its end is missing", _REMEDY)
    return range(len(_MAGIC), length, _SEALED_BYTES)


def _position(index: int, count: int) -> bytes:
    return b"segment %d of %d" % (index, count)


def _from_password(password: str, salt: bytes) -> bytes:
    # This takes 32 MiB, which a Raspberry Pi can spare.
    return derived_keys.derive(password, salt, KEY_BYTES, n=1 << 15, r=8, p=3)


def _from_secret_key(secret_key: bytes, salt: bytes) -> bytes:
    return HKDF(SHA256(), KEY_BYTES, salt, info=_MAGIC).derive(secret_key)


def _sha256(file: Path, length: int) -> bytes:
    digest = hashlib.sha256()
    with file.open("rb") as reader:
        for start in range(0, length, SEGMENT_BYTES):
            digest.update(reader.read(min(SEGMENT_BYTES, length - start)))
    return digest.digest()
