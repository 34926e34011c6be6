"""Creates a WireGuard device with wireguard-go. `device.py` calls this module if the kernel has no WireGuard.

Releases of wireguard-go before 2023, such as Debian 12's, hand the kernel each decrypted packet separately.
Each packet then passes connection tracking, nftables and routing by itself, which costs a quarter of the
throughput. For these releases, the agent opens the TUN device itself and turns on generic receive offload
(GRO): the kernel merges consecutive segments of a TCP stream before it processes them. Later releases and the
kernel's WireGuard merge segments by themselves.
"""

import fcntl
import re
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.system.wireguard import find_wireguard_go
from orchestra.linux import wireguard_userspace
from orchestra_agent.runtime.spawner.linux import syscalls

log = get_logger(__name__)

# From this version on, a build may expect a TUN device with other flags. Versions are dates.
_FIRST_VERSION_WITH_OFFLOADS: Final = 20230223
_VERSION_TIMEOUT_SECONDS: Final = 10.0
# Source: linux/if_tun.h. With IFF_NAPI, the packets that a program writes to the device pass through GRO.
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN: Final = 0x01
_IFF_NAPI: Final = 0x10
# How long GRO waits for the next segment of a stream. It never holds back UDP, acknowledgements, or the last
# segment of a write (which has the flag PSH), so requests and responses are not delayed.
_GRO_FLUSH_TIMEOUT_NANOSECONDS: Final = 200_000


def create(name: str) -> None:
    """Starts wireguard-go for a new device with this name. Blocks. Raises: OSError."""
    program = find_wireguard_go()
    if not program:
        raise OSError("the kernel has no WireGuard: install wireguard-go, or run `orchestra fleet up`")
    if not needs_receive_offload(_version_text(program)):
        wireguard_userspace.start(program, name)
        return
    # The device exists for as long as this process or wireguard-go has the file open.
    with open("/dev/net/tun", "r+b", buffering=0) as tun:
        fcntl.ioctl(tun, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NAPI))
        try:
            _set_gro_flush_timeout(name)
        except OSError as error:
            log.info("cannot turn on receive offload for wireguard-go", device=name, why=error)
        wireguard_userspace.start(program, name, tun.fileno())


def needs_receive_offload(version_text: str) -> bool:
    """Whether the output of `wireguard-go --version` names a release that merges no segments itself."""
    found = re.match(r"wireguard-go v?0\.0\.([0-9]{8})\b", version_text)
    return found is not None and int(found[1]) < _FIRST_VERSION_WITH_OFFLOADS


def _version_text(program: str) -> str:
    try:
        result = subprocess.run(
            [program, "--version"], stdin=subprocess.DEVNULL, capture_output=True,
            timeout=_VERSION_TIMEOUT_SECONDS, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"{program} has not answered after {_VERSION_TIMEOUT_SECONDS:g} s") from None
    return result.stdout.decode(errors="replace")


def _set_gro_flush_timeout(name: str) -> None:
    setting = Path("/sys/class/net", name, "gro_flush_timeout")
    value = str(_GRO_FLUSH_TIMEOUT_NANOSECONDS)
    if setting.exists():
        setting.write_text(value)
        return

    # /sys lists the devices of the network namespace that has mounted it, and the agent was started in
    # another one, as by nsenter. A temporary thread mounts its own sysfs, which disappears with the thread.
    def write_to_own_sysfs() -> None:
        syscalls.unshare(syscalls.CLONE_NEWNS)
        syscalls.mount("", "/", flags=syscalls.MS_REC | syscalls.MS_PRIVATE)
        syscalls.mount("sysfs", "/sys", "sysfs")
        setting.write_text(value)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(write_to_own_sysfs).result()
