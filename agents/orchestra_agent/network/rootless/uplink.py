"""Starts slirp4netns, which connects an ordinary user's (rootless) pod network to the machine's network.

That pod network is in its own network namespace. slirp4netns reads its packets from a tap device, and relays
them through ordinary sockets of the user.

A Service may have an endpoint on the machine's loopback, such as a local API server. To reach it, the agent
never brings up the namespace's own `lo` device. Packets to 127.x.y.z thus follow the default route to
slirp4netns, which delivers them to the machine's loopback. The node's nftables rules keep pods from
connecting to such addresses other than through a Service.

With `with_tunnel`, other machines reach the pods through the VXLAN tunnel that connects the nodes.
slirp4netns then forwards the tunnel's UDP port into the namespace.

Source: slirp4netns(1).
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
# The subnet of the tap device. It is link-local, so that it hides no network that pods may need.
_SUBNET: Final = IPv4Network("169.254.79.0/24")
# By slirp4netns' convention, its virtual router has the address .2 of the subnet, and the tap device .100.
_ROUTER = _SUBNET[2]
ADDRESS = _SUBNET[100]
# The tap device's MTU. slirp4netns handles one packet at a time, so a large MTU is several times as fast. But
# VXLAN packets travel on to other machines, so with the tunnel they have to fit Ethernet's MTU.
_MTU = 65520
_MTU_WITH_TUNNEL = 1500
_START_TIMEOUT_SECONDS: Final = 30.0
# slirp4netns also relays packets for _ROUTER to the machine's 127.0.0.1. That would let pods reach the
# machine's loopback without a Service, so these rules drop the pods' packets to the whole subnet.
_BLOCK_SUBNET_RULES: Final = f"""table ip orchestra-uplink {{
    chain forwarded {{ type filter hook forward priority 0; ip daddr {_SUBNET} drop; }}
}}"""


def start(namespace: int, exit_fd: int, *, with_tunnel: bool) -> "subprocess.Popen[bytes]":
    """Starts slirp4netns for the network namespace with this file descriptor, and blocks until it works.

    `exit_fd` is the read end of a pipe. slirp4netns exits when the write end is closed. Raises: OSError.
    """
    netns.call_in(namespace, nftables.commit, [_BLOCK_SUBNET_RULES])
    mtu = _MTU_WITH_TUNNEL if with_tunnel else _MTU
    with tempfile.TemporaryDirectory() as folder:
        api_socket = f"{folder}/api"
        flags = [f"--mtu={mtu}"]
        if with_tunnel:
            flags.append(f"--api-socket={api_socket}")
        process = _launch(namespace, exit_fd, flags)
        try:
            netns.call_in(namespace, _configure_tap_device, mtu)
            if with_tunnel:
                _forward_tunnel_port(api_socket)
        except OSError:
            process.kill()
            process.wait()
            raise
    return process


def _launch(namespace: int, exit_fd: int, flags: list[str]) -> "subprocess.Popen[bytes]":
    """Runs slirp4netns, and waits until it reports that it is ready."""
    ready_read, ready_write = os.pipe()
    argv = [
        rootless.find_program("slirp4netns") or "slirp4netns", "--enable-sandbox", "--enable-seccomp",
        *flags, f"--cidr={_SUBNET}", f"--ready-fd={ready_write}", f"--exit-fd={exit_fd}",
        "--netns-type=path", f"/proc/self/fd/{namespace}", _DEVICE,
    ]  # fmt: skip
    log_fd = syscalls.memfd_create("slirp4netns")
    with open(ready_read, "rb", buffering=0) as ready, open(log_fd, errors="replace") as output:
        try:
            process = subprocess.Popen(
                argv, stdout=subprocess.DEVNULL, stderr=output, pass_fds=(namespace, ready_write, exit_fd)
            )
        finally:
            os.close(ready_write)
        readable, _, _ = select.select([ready], [], [], _START_TIMEOUT_SECONDS)
        if not readable or not ready.read(1):
            process.kill()
            process.wait()
            output.seek(0)
            raise OSError(f"slirp4netns does not start: {' '.join(output.read(300).split())}")
    return process


def _forward_tunnel_port(api_socket: str) -> None:
    """Makes slirp4netns forward the machine's VXLAN port into the namespace, through its JSON API."""
    ports = {"proto": "udp", "host_port": VXLAN_PORT, "guest_addr": str(ADDRESS), "guest_port": VXLAN_PORT}
    with socket.socket(socket.AF_UNIX) as api:
        api.settimeout(_START_TIMEOUT_SECONDS)
        api.connect(api_socket)
        api.sendall(json.dumps({"execute": "add_hostfwd", "arguments": ports}).encode())
        api.shutdown(socket.SHUT_WR)
        # The reply has the key "return" on success, and "error" otherwise.
        if b'"return"' not in api.recv(4096):
            raise OSError(f"another program has UDP port {VXLAN_PORT}, which the pods' tunnel needs")


def _configure_tap_device(mtu: int) -> None:
    with Rtnetlink() as kernel:
        link = kernel.link(_DEVICE).ifindex
        # Without this, the kernel refuses to route packets for 127.x.y.z through the device.
        devices.set_sysctl(f"ipv4/conf/{_DEVICE}/route_localnet", 1)
        kernel.set_up(link, mtu=mtu)
        kernel.add_address(link, ADDRESS)
        kernel.set_route(Route(_SUBNET, link))
        kernel.set_route(Route(IPv4Network("0.0.0.0/0"), link, _ROUTER))
