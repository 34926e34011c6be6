"""The UDP socket through which agents exchange the probes that test their direct tunnels.

It is bound to the WireGuard device and to the node's probe address. WireGuard accepts a probe address as a
source only from its owner, so the sender of each datagram is authentic.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from ipaddress import IPv4Address
from typing import Final

from orchestra.base.log import get_logger
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.guard import PROBE_PORT

log = get_logger("agent.mesh")

# Enough for a reply that lists all members.
_DATAGRAM_BYTES_MAX: Final = 48 << 10
# One event loop iteration reads at most this many datagrams, so that a flood cannot stall the agent.
_READS_MAX: Final = 64


class ProbeSocket:
    """An open socket, which calls `on_probe` with each sender and message. Creating it can raise OSError."""

    def __init__(
        self, device: str, address: IPv4Address, on_probe: Callable[[IPv4Address, pb.Probe], None]
    ) -> None:
        self._on_probe = on_probe
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
            sock.bind((str(address), PROBE_PORT))
            # The `with` closes the socket if binding fails, so a duplicate is kept.
            self._socket = sock.dup()
        self._socket.setblocking(False)
        asyncio.get_running_loop().add_reader(self._socket.fileno(), self._read)

    def send(self, receiver: IPv4Address, probe: pb.Probe) -> None:
        """Sends a probe. One that cannot be sent, as to a peer without an endpoint, counts as lost."""
        with contextlib.suppress(OSError):
            self._socket.sendto(probe.SerializeToString(), (str(receiver), PROBE_PORT))

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket.fileno())
        self._socket.close()

    def _read(self) -> None:
        for _ in range(_READS_MAX):
            try:
                data, (host, port) = self._socket.recvfrom(_DATAGRAM_BYTES_MAX)
            except OSError:
                # The queue is empty, or the kernel reports an error about an earlier datagram.
                return
            # The sending agent holds this port, so other programs on its machine cannot use it.
            if port != PROBE_PORT:
                continue
            try:
                probe = pb.Probe.FromString(data)
            except PARSE_ERRORS as error:
                log.debug("ignored a malformed probe", sender=host, why=error)
                continue
            self._on_probe(IPv4Address(host), probe)
