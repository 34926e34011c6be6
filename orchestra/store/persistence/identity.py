"""`identity.json`, which records the cluster and the Raft member that a master's data directory belongs to.

The file is written once, when the directory is created. The header of every log segment and snapshot repeats
the two ids, so that a file from another member is detected.
"""

import json
from dataclasses import dataclass
from pathlib import Path

from orchestra.store.persistence.disk import Disk, replace_file
from orchestra.store.persistence.errors import Damaged, WrongIdentity
from orchestra.store.persistence.records import FORMAT, FileHeader

IDENTITY_FILE = "identity.json"
# The folder beside that file with the write-ahead log. A directory that has it belongs to a master.
WAL = "wal"


@dataclass(frozen=True, slots=True)
class MemberIdentity:
    """A member of a cluster's Raft group."""

    # 16 and 8 bytes, both in hexadecimal digits.
    cluster_id: str
    member_id: str
    # The member's human-readable name.
    name: str
    # Where Raft starts if there is no usable snapshot: a serialized log index, term and list of Raft members.
    # The index is normally 0, and the member then replays its log into an empty store. In a directory that
    # was restored from a backup the index is higher, and the data up to it exists only in snapshots. Such a
    # member refuses to start without a snapshot.
    beginning: bytes = b""

    def header(self, magic: bytes, first_index: int) -> FileHeader:
        """Returns the header for a file of this member. `magic` identifies the type of file.

        `first_index` is the index of a log segment's first record, or the Raft index of a snapshot.
        """
        return FileHeader(magic, bytes.fromhex(self.cluster_id), bytes.fromhex(self.member_id), first_index)

    def check(self, path: Path, header: FileHeader, magic: bytes) -> None:
        """Raises WrongIdentity unless a file's header shows the expected type of file, and this member."""
        if header.magic != magic:
            raise WrongIdentity(f"{path}: not a file of this kind; remove it from the data directory")
        check_format(path, header.format)
        if header != self.header(magic, header.first_index):
            raise WrongIdentity(
                f"{path}: belongs to member {header.member_id.hex()} of cluster {header.cluster_id.hex()}, "
                f"not to {self.member_id} of {self.cluster_id}; restore this member's own files"
            )


def check_format(path: Path, file_format: int) -> None:
    """Raises WrongIdentity unless this version can read the file's format."""
    if file_format != FORMAT:
        raise WrongIdentity(
            f"{path}: written in format {file_format}, this version reads format {FORMAT}; "
            "start the version that wrote it"
        )


def load_identity(disk: Disk, directory: Path) -> MemberIdentity | None:
    """Reads the identity of a data directory; None if it has none. Raises: Damaged, WrongIdentity."""
    path = directory / IDENTITY_FILE
    if IDENTITY_FILE not in disk.names(directory):
        return None
    try:
        fields = json.loads(disk.read(path))
        # A file without a "format" field has format 1.
        file_format = int(fields.get("format", 1))
        identity = MemberIdentity(
            fields["cluster_id"],
            fields["member_id"],
            fields["name"],
            bytes.fromhex(fields.get("beginning", "")),
        )
        if len(bytes.fromhex(identity.cluster_id)) != 16 or len(bytes.fromhex(identity.member_id)) != 8:
            raise ValueError("identifiers of the wrong length")
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Damaged(
            path, offset=0, problem=f"not an identity ({error})", remedy="Restore this file from a backup."
        ) from error
    check_format(path, file_format)
    return identity


def save_identity(disk: Disk, directory: Path, identity: MemberIdentity) -> None:
    """Writes the identity of a new data directory, as the last step of its creation."""
    fields = {
        "format": FORMAT,
        "cluster_id": identity.cluster_id,
        "member_id": identity.member_id,
        "name": identity.name,
        "beginning": identity.beginning.hex(),
    }
    replace_file(disk, directory / IDENTITY_FILE, json.dumps(fields, indent=2).encode() + b"\n")
