"""The format of the file in which a master keeps the dashboard's history while it is stopped.

These functions block, so call them in a thread. Times are seconds since the Unix epoch.

The file is _MAGIC and a sequence of frames. A frame is the length and the CRC-32 of its payload, and the
payload. The first payload is a `HistoryFileHeader`, the following ones are `HistoryPart` messages, and an
empty one ends the file.

The file is not synced, since that could delay a stop for seconds on an SD card. An orderly shutdown of the
machine flushes it, and after a power cut the checksums reveal an incomplete file.
"""

import os
import shutil
import time
import zlib
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from typing import BinaryIO, Final, NamedTuple

from orchestra.base.steps import batches
from orchestra.features.diagnosis.control.history.series import KEPT_SECONDS
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import insight_v1_pb2 as pb

# The number changes with any incompatible change of the format.
_MAGIC: Final = b"orchestra history 1\n"
_FRAME_HEADER: Final = Struct("<II")
# A longer frame is damaged. All timeline entries together, which share a frame, take less than half of this.
_FRAME_BYTES_MAX: Final = 16 << 20
_SERIES_PER_FRAME: Final = 50
# The series take at most this fraction of the disk's free space, because the store needs the same disk.
_FREE_SPACE_FRACTION: Final = 0.25


class UnusableHistoryFile(Exception):
    """The file is damaged, or does not belong to the cluster's current data. The message says which."""


class StorePosition(NamedTuple):
    """Identifies a cluster's store, and how far it has advanced."""

    cluster_id: str
    revision: int


def write_history(
    path: Path, history: ClusterHistory, store: StorePosition, now: float, deadline: float
) -> int:
    """Replaces the file atomically with one that only its owner can read.

    Once `time.monotonic()` has reached `deadline`, or the disk is getting full, the remaining series are left
    out. Those of pods come last. Returns the number of series that were left out.

    Raises: OSError. An earlier file is then unchanged.
    """
    header = pb.HistoryFileHeader(cluster_id=store.cluster_id, revision=store.revision, saved=now)
    entries = map(pb.Mark.FromString, history.timeline.after(0))
    first_part = pb.HistoryPart(begins=history.begins, gaps=history.gaps, marks=entries)
    all_series = history.series.by_importance()
    left_out = len(all_series)
    bytes_max = shutil.disk_usage(path.parent).free * _FREE_SPACE_FRACTION
    unfinished = path.with_name(path.name + ".tmp")
    unfinished.unlink(missing_ok=True)
    try:
        with open(unfinished, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(_MAGIC)
            _write_frame(file, header.SerializeToString())
            _write_frame(file, first_part.SerializeToString())
            for batch in batches(all_series, _SERIES_PER_FRAME):
                if time.monotonic() >= deadline or file.tell() >= bytes_max:
                    break
                part = pb.HistoryPart()
                for (kind, namespace, name), series in batch:
                    part.series.add(
                        kind=kind,
                        namespace=namespace,
                        name=name,
                        samples=series.between(0),
                        downsampled=series.downsampled,
                    )
                _write_frame(file, part.SerializeToString())
                left_out -= len(batch)
            _write_frame(file, b"")
        unfinished.replace(path)
    finally:
        unfinished.unlink(missing_ok=True)
    return left_out


def _write_frame(file: BinaryIO, payload: bytes) -> None:
    file.write(_FRAME_HEADER.pack(len(payload), zlib.crc32(payload)))
    file.write(payload)


def read_history(path: Path, store: StorePosition, now: float) -> ClusterHistory:
    """Returns the history in the file, without what has expired.

    If the clock has gone back, everything later than `now` is dropped too. A series would otherwise refuse
    new samples until the clock had caught up, and a new namespace would inherit the samples of a deleted one.

    Raises: OSError, UnusableHistoryFile.
    """
    try:
        with path.open("rb") as file:
            payloads = _read_frames(file)
            header = pb.HistoryFileHeader.FromString(next(payloads, b""))
            _check_header(header, store, now)
            history = ClusterHistory(now)
            history.saved_at = header.saved
            for payload in payloads:
                _restore_part(history, pb.HistoryPart.FromString(payload), now)
    except PARSE_ERRORS:
        raise UnusableHistoryFile("it is damaged") from None
    return history


def _read_frames(file: BinaryIO) -> Iterator[bytes]:
    if file.read(len(_MAGIC)) != _MAGIC:
        raise UnusableHistoryFile("its format is unknown to this version")
    while True:
        header = file.read(_FRAME_HEADER.size)
        if len(header) < _FRAME_HEADER.size:
            raise UnusableHistoryFile("it is incomplete")
        length, checksum = _FRAME_HEADER.unpack(header)
        payload = file.read(min(length, _FRAME_BYTES_MAX))
        if len(payload) != length or zlib.crc32(payload) != checksum:
            raise UnusableHistoryFile("it is damaged")
        if not payload:
            # Blocks that never reached the disk read as zeros, which look like an empty frame.
            if file.read(1):
                raise UnusableHistoryFile("it is incomplete")
            return
        yield payload


def _check_header(header: pb.HistoryFileHeader, store: StorePosition, now: float) -> None:
    # `lifetimes.py` uses revisions to tell a namespace from a deleted one of the same name. So all revisions
    # in the history must be from the same store.
    if header.cluster_id != store.cluster_id:
        raise UnusableHistoryFile("it is from another cluster, or from before a backup was restored")
    if header.revision > store.revision:
        raise UnusableHistoryFile("it is newer than the store")
    if header.saved < now - KEPT_SECONDS:
        raise UnusableHistoryFile("it is older than 24 hours")


def _restore_part(history: ClusterHistory, part: pb.HistoryPart, now: float) -> None:
    oldest = now - KEPT_SECONDS
    history.begins = min(history.begins, part.begins or history.begins)
    history.add_gaps(gap for gap in part.gaps if oldest <= gap.until <= now)
    for entry in part.marks:
        if oldest <= entry.time <= now:
            history.timeline.add(entry)
    for each in part.series:
        history.series.restore((each.kind, each.namespace, each.name), each.samples, each.downsampled, now)
