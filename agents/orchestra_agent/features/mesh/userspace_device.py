"""Creates a WireGuard device with wireguard-go, if the kernel has no WireGuard.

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
from contextlib import ExitStack
from typing import Final

from orchestra.base.log import get_logger
from orchestra.features.mesh.model.wireguard_program import find_wireguard_go
from orchestra_agent.features.mesh.wireguard import userspace

log = get_logger("agent.mesh")

# From this version on, a build may expect a TUN device with other flags. Versions are dates.
_FIRST_VERSION_WITH_OFFLOADS: Final = 20230223
_VERSION_TIMEOUT_SECONDS: Final = 10.0
# Source: linux/if_tun.h. With IFF_NAPI, the packets that a program writes to the device pass through GRO.
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN: Final = 0x01
_IFF_NAPI: Final = 0x10


def create(name: str) -> None:
    """Starts wireguard-go for a new device with this name. Blocks. Raises: OSError."""
    program = find_wireguard_go()
    if not program:
        raise OSError("the kernel has no WireGuard: install wireguard-go, or run `orchestra fleet up`")
    # The device exists for as long as this process or wireguard-go has its file open.
    with ExitStack() as open_files:
        tun_fd = None
        if needs_receive_offload(_version_text(program)):
            try:
                tun = open_files.enter_context(open("/dev/net/tun", "r+b", buffering=0))
                fcntl.ioctl(tun, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NAPI))
                tun_fd = tun.fileno()
            except OSError as error:
                # A sandbox may reject only IFF_NAPI. If no TUN device works, wireguard-go reports why.
                log.info("cannot create a TUN device with receive offload", device=name, why=error)
        userspace.start(program, name, tun_fd)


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
