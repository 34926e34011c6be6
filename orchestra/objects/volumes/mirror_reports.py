"""Reads the reports in which an agent tells the master about its copies of mirrored volumes.

The volume controllers and the Backups service import this module when they meet such a volume. `mirrors.py`
defines the terms.
"""

from functools import lru_cache

from google.protobuf.message import DecodeError

from orchestra.base.log import get_logger
from orchestra.objects.volumes.mirrors import Mirror
from orchestra.pb.mirrors_v1_pb2 import MirrorReport, MirrorReports

log = get_logger("controllers.mirrors")


@lru_cache(maxsize=64)
def decode_reports(encoded: bytes) -> MirrorReports:
    """Parses one agent's reports. Damaged ones count as none. The result is shared: do not change it."""
    try:
        return MirrorReports.FromString(encoded)
    except DecodeError as error:
        log.warning("a node's report about its mirrored volumes is damaged", why=error)
        return MirrorReports()


def is_copy_intact(mirror: Mirror, report: MirrorReport) -> bool:
    """Whether the peer's report shows a readable copy that was connected in the record's current link."""
    return report.is_consistent and report.used_link == mirror.link
