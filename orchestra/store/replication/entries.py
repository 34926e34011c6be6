"""The data of a log entry: a header, followed by an encoded command."""

from struct import Struct

from orchestra.store.mvcc.commands import Command, decode
from orchestra.store.persistence.errors import WrongIdentity
from orchestra.store.raft.model import Entry

# The id of the member that has proposed the command, and the sequence number that this member gave it.
_ENTRY_HEADER = Struct("<QQ")
ENTRY_HEADER_BYTES = _ENTRY_HEADER.size
pack_entry_header = _ENTRY_HEADER.pack
unpack_entry_header = _ENTRY_HEADER.unpack_from


def decode_command(entry: Entry) -> Command:
    """Decodes the command in an entry. Raises: WrongIdentity if only a newer version knows it."""
    try:
        return decode(entry.data[ENTRY_HEADER_BYTES:])
    except ValueError as error:
        raise WrongIdentity(
            f"entry {entry.index} of the log is {error}; start the version that wrote it"
        ) from error
