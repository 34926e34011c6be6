"""An encrypted backup opens with either secret, and never decrypts to other content."""

import random
from contextlib import suppress

import pytest

from orchestra.features.backups.control.backup_file.encryption import (
    SEGMENT_BYTES,
    check_without_key,
    decrypt,
    encrypt_in_place,
    file_key,
)
from orchestra.security.pki.encryption import OVERHEAD_BYTES
from orchestra.store.persistence.backup_archive import DataArchiveWriter
from orchestra.store.persistence.errors import Damaged, StorageError

KEYS = [bytes([number]) * 32 for number in range(3)]


def encrypted(folder, size, password=""):
    plain = random.Random(size).randbytes(size)
    (folder / "file").write_bytes(plain)
    encrypt_in_place(folder / "file", password, KEYS[:2], [])
    return folder / "file", plain


@pytest.mark.parametrize("size", [8, SEGMENT_BYTES - 1, SEGMENT_BYTES, 2 * SEGMENT_BYTES + 1])
def test_a_file_returns_in_place(size, tmp_path):
    file, plain = encrypted(tmp_path, size)
    assert plain[:8] not in file.read_bytes()
    assert plain[-8:] not in file.read_bytes()
    check_without_key(file)
    decrypt(file, file_key(file, secret_keys=KEYS), file)
    assert file.read_bytes() == plain


def test_the_password_and_later_keys_open_it_but_not_earlier_keys(tmp_path):
    file, _ = encrypted(tmp_path, 8, "pässword")
    assert file_key(file, "pässword") == file_key(file, secret_keys=KEYS) is not None
    assert file_key(file, "password", KEYS[:1]) is None


@pytest.mark.parametrize("order", [(0, 1), (1, 0, 2), (0, 1, 2, 2), ()])
def test_segments_cannot_be_dropped_moved_or_repeated(order, tmp_path):
    file, _ = encrypted(tmp_path, 3 * SEGMENT_BYTES)
    key = file_key(file, secret_keys=KEYS)
    magic, _, rest = file.read_bytes().partition(b"\n")
    length = SEGMENT_BYTES + OVERHEAD_BYTES
    file.write_bytes(magic + b"\n" + b"".join(rest[index * length :][:length] for index in order))
    archive = DataArchiveWriter(file)
    archive.write("any", b"")
    archive.close()
    with pytest.raises(Damaged):
        decrypt(file, key, tmp_path / "plain")


def test_damage_at_any_offset_is_reported_as_damage_or_is_harmless(tmp_path):
    file, plain = encrypted(tmp_path, 20)
    good = file.read_bytes()
    for offset in range(len(good)):
        file.write_bytes(good[:offset])
        with pytest.raises(Damaged, match="its end is missing"):
            file_key(file, secret_keys=KEYS)
        file.write_bytes(good[:offset] + bytes([good[offset] ^ 1]) + good[offset + 1 :])
        found = None
        with suppress(StorageError):
            decrypt(file, file_key(file, secret_keys=KEYS), tmp_path / "plain")
            found = (tmp_path / "plain").read_bytes()
        assert found in (None, plain)
        if found is None:
            with pytest.raises(StorageError):
                check_without_key(file)
