"""Parsing /proc/drbd."""

from dataclasses import replace

from orchestra_agent.features.drbd.status import Device, parse_devices
from tests.unit.fuzz.mirrors import PROC_DRBD


def test_each_device_is_read():
    assert parse_devices(PROC_DRBD) == {
        7100: Device("VerifyS", True, "UpToDate", "UpToDate", out_of_sync_bytes=4096),
        7101: Device("StandAlone", True, "UpToDate", "DUnknown", is_suspended=True, out_of_sync_bytes=4096),
        7102: Device(),
        7103: Device("Connected", False, "UpToDate", "UpToDate"),
    }


def test_a_difference_counts_once_the_comparison_has_ended():
    devices = parse_devices(PROC_DRBD)
    assert [minor for minor, device in devices.items() if device.is_synced] == [7100, 7103]
    assert not replace(devices[7100], connection="Connected").is_synced
