"""The way out of an ordinary user's pod network: slirp4netns, which turns packets into the user's sockets.

The network has no loopback of its own. So a Service whose endpoint is on the machine's loopback, such as a
master or a pod without an image, leads out through slirp4netns too. A node's rules keep pods from going there
by themselves.

Other machines reach the pods through the tunnel, whose UDP port slirp4netns forwards. Source: slirp4netns(1).
"""

import json
import os
import select
import socket
import subprocess
import tempfile
from ipaddress import IPv4Network
from typing import Final

from orchestra.base.system import rootless
from orchestra.linux.rtnetlink import Route, Rtnetlink
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import VXLAN_PORT
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.runtime.spawner.linux import syscalls

_DEVICE: Final = "tap0"
# Link-local addresses, so that they hide no network that pods may need.
_RANGE: Final = IPv4Network("169.254.79.0/24")
_ROUTER = _RANGE[2]
ADDRESS = _RANGE[100]
# slirp4netns handles one packet at a time, so large ones are several times as fast. The tunnel's packets
# have to fit the machine's network.
_MTU = 65520
_TUNNEL_MTU = 1500
_START_S: Final = 30.0
# slirp4netns takes the addresses of its range for the machine's 127.0.0.1.
_GUARD: Final = f"""table ip orchestra-uplink {{
    chain forwarded {{ type filter hook forward priority 0; ip daddr {_RANGE} drop; }}
}}"""


def start(network: int, alive: int, *, with_tunnel: bool) -> "subprocess.Popen[bytes]":
    """Connects a network namespace until the pipe `alive` is closed. Blocks. Raises: OSError."""
    netns.call_in(network, nftables.commit, [_GUARD])
    mtu = _TUNNEL_MTU if with_tunnel else _MTU
    with tempfile.TemporaryDirectory() as folder:
        process = _run(network, alive, f"--mtu={mtu}", *[f"--api-socket={folder}/api"] * with_tunnel)
        try:
            netns.call_in(network, _configure, mtu)
            if with_tunnel:
                _forward_tunnel(f"{folder}/api")
        except OSError:
            process.kill()
            process.wait()
            raise
    return process


def _run(network: int, alive: int, *flags: str) -> "subprocess.Popen[bytes]":
    ready, say_ready = os.pipe()
    words = [
        rootless.find_program("slirp4netns") or "slirp4netns", "--enable-sandbox", "--enable-seccomp",
        *flags, f"--cidr={_RANGE}", f"--ready-fd={say_ready}", f"--exit-fd={alive}",
        "--netns-type=path", f"/proc/self/fd/{network}", _DEVICE,
    ]  # fmt: skip
    log = syscalls.memfd_create("slirp4netns")
    with open(ready, "rb", buffering=0) as answer, open(log, errors="replace") as output:
        try:
            process = subprocess.Popen(
                words, stdout=subprocess.DEVNULL, stderr=output, pass_fds=(network, say_ready, alive)
            )
        finally:
            os.close(say_ready)
        if not select.select([answer], [], [], _START_S)[0] or not answer.read(1):
            process.kill()
            process.wait()
            output.seek(0)
            raise OSError(f"slirp4netns does not start: {' '.join(output.read(300).split())}")
    return process


def _forward_tunnel(path: str) -> None:
    ports = {"proto": "udp", "host_port": VXLAN_PORT, "guest_addr": str(ADDRESS), "guest_port": VXLAN_PORT}
    with socket.socket(socket.AF_UNIX) as api:
        api.settimeout(_START_S)
        api.connect(path)
        api.sendall(json.dumps({"execute": "add_hostfwd", "arguments": ports}).encode())
        api.shutdown(socket.SHUT_WR)
        if b'"return"' not in api.recv(4096):
            raise OSError(f"another program has UDP port {VXLAN_PORT}, which the pods' tunnel needs")


def _configure(mtu: int) -> None:
    with Rtnetlink() as kernel:
        link = kernel.link(_DEVICE).ifindex
        devices.set_sysctl(f"ipv4/conf/{_DEVICE}/route_localnet", 1)
        kernel.set_up(link, mtu=mtu)
        kernel.add_address(link, ADDRESS)
        kernel.set_route(Route(_RANGE, link))
        kernel.set_route(Route(IPv4Network("0.0.0.0/0"), link, _ROUTER))
