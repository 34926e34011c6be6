"""Fuzz targets for mirrored volumes: DRBD's status file, and the record in a volume's annotation."""

from contextlib import suppress

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.volumes.drbd import read_mirror, write_mirror
from orchestra.pb import storage
from orchestra_agent.features.drbd.status import parse_devices

# Entries of /proc/drbd from Linux 6.12, put together from several moments, and one for a new device.
PROC_DRBD = """\
version: 8.4.11 (api:1/proto:86-101)

7100: cs:VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:8 nr:0 dw:4 dr:792 al:10 bm:0 lo:0 pe:12 ua:0 ap:0 ep:1 wo:f oos:4
\t[============>.......] verified: 66.7% (7464/8256)K
\tfinish: 0:00:37 speed: 196 (196) want: 240 K/sec
7101: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----
    ns:8 nr:0 dw:4 dr:8256 al:10 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4
7102: cs:Unconfigured
7103: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:4 dw:4 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0
"""
RECORDS = [
    b'{"serial": 7, "state": "in-sync", "link": 3, "peer": "b", "is_formatted": true, "former_peers": ["c"], '
    b'"endpoints": {"a": "192.0.2.1:7100", "b": "192.0.2.2:7101"}}'
]


def drbd_statuses(data: bytes) -> None:
    """No text is an error, and only a connected device counts as synced."""
    for device in parse_devices(data.decode(errors="replace")).values():
        assert device.is_connected or not device.is_synced


def mirror_records(data: bytes) -> None:
    """A record that can be read can be written, and then reads the same."""
    volume = storage.PersistentVolume()
    volume.metadata.annotations[volumes.MIRROR] = data.decode(errors="replace")
    mirror = None
    with suppress(BadRequest):
        mirror = read_mirror(volume)
    if mirror is not None:
        write_mirror(volume, mirror)
        assert read_mirror(volume) == mirror
