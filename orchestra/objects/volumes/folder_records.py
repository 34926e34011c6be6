"""Records which host folders a namespace's workloads keep data in, and decides whether that data is there.

The records are the entries of the ConfigMap RECORDS, so they last as long as the namespace, and reach the
nodes of its pods. A node reports what it finds in a folder, and checks the folder before each start of a
container. Nothing is written into the folder. The evidence is a sample of its files' names, which survives a
copy.
"""

import hashlib
import json
import posixpath
import re
from collections.abc import Collection, Iterable
from dataclasses import asdict, dataclass, replace
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.references import FOLDER_RECORDS
from orchestra.objects.volumes.host_paths import is_within, normalized
from orchestra.pb import core

RECORDS: Final = FOLDER_RECORDS
# The values of `FolderRecord.approval`.
START_EMPTY: Final = "start-empty"
RESTORED: Final = "restored"
# The files with which Git, a file system or a desktop fills a folder that is empty in effect.
PLACEHOLDER: Final = re.compile(
    r"\.(git(keep|ignore)?|keep|empty|placeholder|DS_Store)|lost\+found|README(\.md|\.txt)?"
)
# A node samples this many names of a folder, and counts no further.
NAMES_MAX: Final = 500
_SAMPLE_SIZE: Final = 8
_USES_MAX: Final = 16
# Below the 1 MiB of a ConfigMap.
_RECORDS_BYTES_MAX: Final = 900_000


class TooManyRecords(OrchestraError):
    """A namespace's records do not fit into their ConfigMap."""


class Contents(NamedTuple):
    """What a node finds at a path."""

    # Tells this directory from a later one at its path, as FILE-SYSTEM/INODE. It is "" if the path is
    # missing.
    directory: str = ""
    # The hashes of the files' relative paths, the shallowest first, without placeholders such as `.gitkeep`.
    files: tuple[str, ...] = ()
    # Whether the folder has more names than were read. With no files, the node may not read all of it.
    has_more: bool = False
    # The machine's boot ID, and whether a reboot empties the path.
    boot: str = ""
    is_volatile: bool = False
    mount_point: str = ""

    @property
    def file_count(self) -> int:
        return NAMES_MAX if self.has_more else min(len(self.files), NAMES_MAX)


@dataclass(frozen=True, slots=True)
class FolderRecord:
    """What is known of one path of one node."""

    node: str
    path: str
    # The `FolderUse.identity` of each use whose data is here.
    uses: tuple[str, ...] = ()
    # The claim of a `hostPath` or `local` volume, and its uid.
    claim: str = ""
    claim_uid: str = ""
    # As in `Contents`. With no files, there is nothing to lose.
    directory: str = ""
    mount_point: str = ""
    file_count: int = 0
    # Only for a volatile path, whose data is not expected after a reboot.
    boot: str = ""
    # Samples of `Contents.files`: those that have appeared while a pod ran, and those that it has found,
    # which a new checkout of the project may have too.
    written: tuple[str, ...] = ()
    found: tuple[str, ...] = ()
    # Whether the samples were taken after the last container had ended, so that no pod has changed it since.
    is_closed: bool = False
    # While pods wait for the data: what the node has found, as in "is empty".
    missing: str = ""
    # With `missing`: where a restore has kept earlier content, or where the folder was moved while in use.
    set_aside: str = ""
    # For a use that has come here without its data: where that was last seen.
    former_node: str = ""
    former_path: str = ""
    # START_EMPTY or RESTORED until the next pod starts, with whatever is at the path.
    approval: str = ""
    # Counts the approvals. A node's report of an earlier epoch is outdated.
    epoch: int = 0
    # The leader sets these while the data is missing: the name that commands take, and the remedy.
    title: str = ""
    remedy: str = ""
    # The leader numbers a namespace's reports, to forget the oldest of its unused records first.
    serial: int = 0

    @property
    def key(self) -> str:
        return key_of(self.node, self.path)

    @property
    def reported(self) -> "FolderRecord":
        """The record without the leader's fields."""
        return replace(self, title="", remedy="", serial=0)

    def encode(self) -> str:
        return json.dumps({name: value for name, value in asdict(self).items() if value})


def key_of(node: str, path: str) -> str:
    return hashlib.sha256(f"{node} {path}".encode()).hexdigest()[:16]


def disk_of(directory: str) -> str:
    return directory.partition("/")[0]


@lru_cache(maxsize=4096)
def decode(text: str) -> FolderRecord | None:
    """Returns None for a damaged record, which the folder's node replaces. Unknown fields are dropped."""
    try:
        stored = json.loads(text)
        fields = asdict(FolderRecord("", ""))
        for name, default in fields.items():
            value = stored.get(name, default)
            if isinstance(value, list) and all(isinstance(each, str) for each in value):
                value = tuple(value)
            if type(value) is not type(default):
                return None
            fields[name] = value
        # JSON can have lone surrogates, which no message can.
        json.dumps(fields, ensure_ascii=False).encode()
    except (ValueError, AttributeError, RecursionError):
        return None
    record = FolderRecord(**fields)
    is_path = "\0" not in record.path and record.path == normalized(record.path)
    return record if record.node and is_path else None


def read_record(config_map: core.ConfigMap, key: str) -> FolderRecord | None:
    record = decode(config_map.data.get(key, ""))
    return record if record is not None and record.key == key else None


def read_records(config_map: core.ConfigMap | None) -> list[FolderRecord]:
    if config_map is None:
        return []
    return list(filter(None, (read_record(config_map, key) for key in sorted(config_map.data))))


def records_in(records: Iterable[FolderRecord], nodes: Collection[str], path: str) -> list[FolderRecord]:
    """Returns the records of a folder and of those inside it."""
    return [each for each in records if each.node in nodes and is_within(each.path, path)]


# -- a node's decisions ------------------------------------------------------------------------------------


def why_missing(record: FolderRecord, contents: Contents, *, is_in_use: bool = False) -> str:
    """Returns how a folder lacks the recorded data, as in "is empty", or "" if it has the data.

    is_in_use: a running container may have changed the folder since it was recorded.
    """
    if not record.file_count or contents.has_more or record.boot not in ("", contents.boot):
        return ""
    if not contents.directory:
        return "does not exist"
    is_same_directory = contents.directory == record.directory
    if is_same_directory and (is_in_use or not record.is_closed):
        return ""
    if not contents.files:
        return "is empty"
    present = set(contents.files)
    has_found = 2 * len(present.intersection(record.found)) > len(record.found)
    has_files = not present.isdisjoint(record.written) if record.written else is_same_directory or has_found
    # A build or an import replaces files with others. A new checkout, or a bare mount point, only lacks some.
    is_same_disk = disk_of(contents.directory) == disk_of(record.directory)
    may_be_checkout = has_found and record.file_count >= NAMES_MAX
    is_replaced = is_same_disk and contents.file_count >= record.file_count and not may_be_checkout
    return "" if has_files or is_replaced else "lacks the files that it had"


def expectations(records: Iterable[FolderRecord], own: FolderRecord, identity: str) -> list[FolderRecord]:
    """Returns the records of which a folder must match one for a use. `own` is that of the folder's place."""
    if own.approval or identity in own.uses:
        return [own]
    elsewhere = [each for each in records if identity in each.uses and not each.former_node]
    return ([own] if own.file_count else []) + elsewhere[:1]


def awaiting(own: FolderRecord, expected: FolderRecord, why: str) -> FolderRecord:
    """Returns the record of a place that lacks the expected data."""
    if expected.key == own.key:
        return replace(own, missing=why)
    return replace(
        expected.reported,
        node=own.node,
        path=own.path,
        epoch=own.epoch,
        uses=(),
        missing=why,
        former_node=expected.node,
        former_path=expected.path,
    )


def with_use(record: FolderRecord, identity: str) -> FolderRecord:
    return record if identity in record.uses else replace(record, uses=(*record.uses, identity)[-_USES_MAX:])


def refreshed(
    record: FolderRecord, contents: Contents, found: Collection[str], *, is_closed: bool
) -> FolderRecord:
    """Returns the record of a folder that has its data. `found` has the files that no pod has written.

    A record that is still good evidence stays as it is, so that a busy folder causes few writes.
    """
    accepted = replace(
        record,
        directory=contents.directory,
        mount_point=contents.mount_point,
        boot=contents.boot if contents.is_volatile else "",
        is_closed=is_closed,
        missing="",
        set_aside="",
        former_node="",
        former_path="",
        approval="",
    )
    if contents.has_more and not contents.files and record.file_count:
        return replace(accepted, file_count=NAMES_MAX)
    written = [each for each in contents.files if each in record.written or each not in found]
    others = [each for each in contents.files if each in found and each not in record.written]
    sampled = replace(accepted, written=_sample(record.written, written), found=_sample(record.found, others))
    is_unchanged = (sampled.written, sampled.found) == (record.written, record.found)
    is_count_good = 0 < record.file_count <= 2 * contents.file_count
    return sampled if is_unchanged and is_count_good else replace(sampled, file_count=contents.file_count)


def _sample(old: tuple[str, ...], files: list[str]) -> tuple[str, ...]:
    kept = [each for each in old if each in files]
    if len(old) == _SAMPLE_SIZE and 4 * len(kept) >= 3 * _SAMPLE_SIZE:
        return old
    return tuple(dict.fromkeys([*kept, *files]))[:_SAMPLE_SIZE]


# -- changes of the ConfigMap, in place --------------------------------------------------------------------


def put(config_map: core.ConfigMap, record: FolderRecord) -> None:
    config_map.data[record.key] = record.encode()


def apply_report(config_map: core.ConfigMap, reported: FolderRecord, identities: Collection[str]) -> bool:
    """Stores a node's record. Returns False if it is outdated. Raises: TooManyRecords.

    identities: those of the node's pods at the path. Any other would let it attract a workload.
    """
    records = {each.key: each for each in read_records(config_map)}
    old = records.pop(reported.key, FolderRecord(reported.node, reported.path, epoch=reported.epoch))
    if old.epoch != reported.epoch:
        return False
    uses = tuple(it for it in reported.uses if it in old.uses or it in identities)
    serial = 1 + max((each.serial for each in records.values()), default=0)
    reported = replace(reported, uses=uses, serial=serial)
    if reported.missing:
        put(config_map, replace(reported, title=old.title, remedy=old.remedy))
    else:
        put(config_map, reported)
        arrived = set(reported.uses) - (set() if old.former_node or old.approval else set(old.uses))
        for other in records.values():
            if other.former_node and not arrived.isdisjoint(other.uses):
                del config_map.data[other.key]
            elif not arrived.isdisjoint(other.uses):
                put(config_map, replace(other, uses=tuple(it for it in other.uses if it not in arrived)))
    if config_map.ByteSize() > _RECORDS_BYTES_MAX:
        raise TooManyRecords(f"the ConfigMap {RECORDS} is full: move some workloads to another namespace")
    return True


def approved(record: FolderRecord, approval: str) -> FolderRecord:
    return FolderRecord(
        record.node, record.path, record.uses, approval=approval, epoch=record.epoch + 1, serial=record.serial
    )


def approve(config_map: core.ConfigMap, node: str, path: str, approval: str) -> None:
    """Lets the next pod start with whatever a node has at a path, and in the folders inside it."""
    records = {each.path: each for each in records_in(read_records(config_map), [node], path)}
    records.setdefault(path, FolderRecord(node, path))
    for record in records.values():
        put(config_map, approved(record, approval))


def is_named(record: FolderRecord, name: str) -> bool:
    """Whether a user means this folder by a claim's name, an absolute path, or one such as `./data`."""
    path = posixpath.normpath(name)
    is_path = record.path == path or record.path.endswith(f"/{path}")
    return is_path or name in (record.claim, record.title)
