"""The files of saved images in the destination, and the items with which a backup refers to them.

A piece (a blob or a manifest) is cut into *parts*, which are encrypted with AES-256-GCM and stored as

    orchestra-SERIES-images/ID-NUMBER

The series has one random key for this. ID is an HMAC of the piece's digest, so it reveals no well-known
layer. A backup's encrypted SAVED_ITEM has the key and the pieces, so whatever opens the backup opens its
images. IDS_ITEM is also stored in clear, so that pruning needs no password.
"""

import hmac
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.images.oci.digests import check_digest
from orchestra.security.pki.encryption import KEY_BYTES, OVERHEAD_BYTES, seal, unseal
from orchestra.store.persistence.backup_archive import DataArchive

IDS_ITEM: Final = "image-ids"
SAVED_ITEM: Final = "saved-images"
PART_BYTES: Final = 4 << 20
_PART_NAME: Final = re.compile(r"([0-9a-f]{24})(-[0-9]+)?")


def images_folder(series: str) -> str:
    return f"orchestra-{series}-images"


def id_of_part(name: str) -> str:
    """Returns "" for a file that is no part of an image or of the store."""
    match = _PART_NAME.fullmatch(name)
    return match[1] if match else ""


@dataclass(frozen=True, slots=True)
class SavedImages:
    """The pieces of one backup."""

    series: str
    key: bytes = field(repr=False)
    # Each piece's size, by its digest.
    sizes: Mapping[str, int]

    @property
    def folder(self) -> str:
        return images_folder(self.series)

    def id_of(self, digest: str) -> str:
        return hmac.digest(self._key_for(b"names"), digest.encode(), "sha256")[:12].hex()

    def parts_of(self, digest: str) -> dict[str, int]:
        """Returns the size of each part's file by its name in the folder, in the order of the content."""
        size = self.sizes[digest]
        piece = self.id_of(digest)
        return {
            f"{piece}-{number}": min(PART_BYTES, size - start) + OVERHEAD_BYTES
            for number, start in enumerate(range(0, size, PART_BYTES))
        }

    def encrypt(self, name: str, content: bytes) -> bytes:
        return seal(self._key_for(b"content"), content, name.encode())

    def decrypt(self, name: str, stored: bytes) -> bytes | None:
        """Returns None if the part is damaged."""
        try:
            return unseal(self._key_for(b"content"), stored, name.encode())
        except ValueError:
            return None

    def _key_for(self, purpose: bytes) -> bytes:
        return hmac.digest(self.key, purpose, "sha256")

    def encode(self) -> bytes:
        return json.dumps({"series": self.series, "key": self.key.hex(), "sizes": self.sizes}).encode()


def decode_saved_images(content: bytes) -> SavedImages:
    """Parses the content of SAVED_ITEM. Raises: OrchestraError."""
    try:
        fields = json.loads(content)
        sizes = {check_digest(digest): size for digest, size in fields["sizes"].items()}
        saved = SavedImages(fields["series"], bytes.fromhex(fields["key"]), sizes)
        is_valid = (
            re.fullmatch("[0-9a-f]{12}", saved.series)
            and len(saved.key) == KEY_BYTES
            and all(isinstance(size, int) and 0 <= size < 1 << 40 for size in sizes.values())
        )
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, OrchestraError):
        is_valid = False
    if not is_valid:
        raise OrchestraError("the backup's list of images is damaged")
    return saved


def saved_images_in(archive: DataArchive) -> SavedImages | None:
    """Returns None if a decrypted backup has its images in its own file, or none. Raises: OrchestraError."""
    content = archive.read(SAVED_ITEM)
    return decode_saved_images(content) if content else None


def ids_in(archive: DataArchive) -> set[str]:
    """Returns the IDs of the pieces that a backup needs. It may be encrypted."""
    return set(archive.read(IDS_ITEM).decode(errors="replace").split())
