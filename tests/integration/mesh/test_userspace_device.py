"""A device of wireguard-go, for which the kernel merges TCP segments if the program does not."""

import os
import subprocess

import pytest

from orchestra.base.system.wireguard import find_wireguard_go
from orchestra.linux.wireguard_userspace import UserspaceControl
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.mesh import userspace_device
from tests.needs import needs_sites
from tests.waiting import until_blocking

IFF_NAPI = 0x10
IFF_VNET_HDR = 0x4000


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


@needs_sites
def test_the_kernel_or_the_program_merges_segments_and_the_program_ends_with_its_device():
    name = f"orcht{os.getpid()}"
    version = subprocess.check_output([find_wireguard_go(), "--version"], text=True)
    read = f"mount -t sysfs sysfs /sys && cd /sys/class/net/{name} && cat tun_flags gro_flush_timeout"
    with netns.entered(None):
        userspace_device.create(name)
        try:
            assert UserspaceControl(name).read().peers == {}
            flags, timeout = subprocess.check_output(["unshare", "--mount", "sh", "-c", read]).split()
        finally:
            subprocess.run(["ip", "link", "delete", name], check=True)
    if userspace_device.needs_receive_offload(version):
        assert int(flags, 16) & IFF_NAPI
        assert int(timeout) > 0
    elif "20230223" not in version:
        assert int(flags, 16) & IFF_VNET_HDR
    until_blocking(lambda: not os.path.exists(f"/var/run/wireguard/{name}.sock"))
