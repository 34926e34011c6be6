"""Generic receive offload (GRO) on a WireGuard device, with which the kernel merges TCP segments."""

import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from orchestra.features.mesh.model.wireguard_program import find_wireguard_go
from orchestra_agent.features.mesh import userspace_device
from orchestra_agent.features.mesh.device import WireGuardDevice
from orchestra_agent.network.kernel import netns
from tests.needs import needs_sites
from tests.waiting import until_blocking

IFF_NAPI = 0x10


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ("wireguard-go v0.0.20220316\n\nUserspace WireGuard daemon for linux-amd64.", True),
        ("wireguard-go v0.0.20220316-45-gebbd4a4\n", True),
        # Two years of commits with offloads report this version.
        ("wireguard-go v0.0.20230223\n", False),
        ("wireguard-go v0.0.20250522\n", False),
        ("wireguard-go v1.0.0\n", False),
        ("", False),
    ],
)
def test_only_known_old_releases_get_a_prepared_device(output, expected):
    assert userspace_device.needs_receive_offload(output) == expected


@contextmanager
def deleting(name: str):
    """Runs the block in a new network namespace, and then deletes the device."""
    with netns.entered(None):
        try:
            yield
        finally:
            subprocess.run(["ip", "link", "delete", name], check=True)


def setting(device: str, name: str) -> int:
    script = f"mount -t sysfs sysfs /sys && cat /sys/class/net/{device}/{name}"
    return int(subprocess.check_output(["unshare", "--mount", "sh", "-c", script]), 0)


@needs_sites
def test_a_device_waits_for_segments_although_sys_shows_another_network_namespace():
    name = f"orcht{os.getpid()}"
    with deleting(name):
        WireGuardDevice(name, 7072).ensure(bytes(range(32)), [], 1420)
        assert setting(name, "gro_flush_timeout") > 0
        assert not os.path.exists(f"/sys/class/net/{name}")


@needs_sites
def test_an_old_wireguard_go_gets_a_device_with_gro_and_ends_with_it():
    name = f"orchu{os.getpid()}"
    control_socket = Path(f"/var/run/wireguard/{name}.sock")
    version = subprocess.check_output([find_wireguard_go(), "--version"], text=True)
    with deleting(name):
        userspace_device.create(name)
        assert control_socket.exists()
        assert bool(setting(name, "tun_flags") & IFF_NAPI) == userspace_device.needs_receive_offload(version)
    until_blocking(lambda: not control_socket.exists())


@needs_sites
def test_wireguard_go_still_gets_its_turn_if_the_agent_cannot_create_the_device():
    create = f"import {userspace_device.__name__} as device; device.create('orchv0')"
    without_tun = 'mount -t tmpfs tmpfs /dev/net && exec "$@"'
    words = ["unshare", "--mount", "--net", "sh", "-c", without_tun, "sh", sys.executable, "-c", create]
    result = subprocess.run(words, capture_output=True, text=True, check=False)
    error = result.stderr.splitlines()[-1]
    assert error.startswith(f"OSError: {find_wireguard_go()} has failed: ")
    assert "/dev/net/tun" in error
