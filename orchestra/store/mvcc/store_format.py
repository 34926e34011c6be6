"""The store's format number, which counts the migrations that have run (`orchestra.migrations.store`).

It is an ordinary key, so that it is replicated and backed up with the data, and also exists in etcd.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.base.errors import NewerFormat, OrchestraError
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import KeyValue, Put, Range

# Its value is a decimal number. A store without it has the format 0.
FORMAT_KEY: Final = b"/orchestra/format"
# The format that this version writes, and the newest that it reads.
STORE_FORMAT: Final = 8
# The format of what 0.7.0 writes, although it leaves the store's number as it is.
LAST_RELEASE_FORMAT: Final = 7


def checked_format(records: Iterable[KeyValue | Put], subject: str) -> int:
    """Returns the format that a read or a write of FORMAT_KEY has. `subject` names the store in errors.

    Raises: NewerFormat; OrchestraError if the value is no number.
    """
    value = next((each.value for each in records if each.key == FORMAT_KEY), b"0")
    if not value.isdigit():
        raise OrchestraError(f"{subject} has an unknown format: its key {FORMAT_KEY.decode()} is no number")
    if int(value) > STORE_FORMAT:
        raise NewerFormat(subject, int(value), STORE_FORMAT)
    return int(value)


def format_of(machine: KvStateMachine, subject: str) -> int:
    """Like `checked_format`, for a whole store."""
    return checked_format(machine.range(Range(FORMAT_KEY)).kvs, subject)


def put_format(number: int) -> Put:
    return Put(FORMAT_KEY, b"%d" % number)
