"""A packet capture on one network device, for `SiteNetwork.capture`."""

import contextlib
import socket
import struct

# Sources: linux/if_ether.h, linux/if_packet.h and asm-generic/socket.h.
_ETH_P_ALL = 0x0003
_ETH_P_IP = 0x0800
_SOL_PACKET = 263
_PACKET_STATISTICS = 6
_SO_RCVBUFFORCE = 33
# The packets wait in the socket's buffer until they are asked for, so a capture needs no thread.
_BUFFER_BYTES = 512 << 20
# With segmentation offload, a packet on a veth device can be much larger than the MTU.
_PACKET_BYTES_MAX = 1 << 17


class Capture:
    """Records the IPv4 packets that a device of this thread's network namespace sends and receives."""

    def __init__(self, device: str) -> None:
        self._packets: list[bytes] = []
        self._lost = 0
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        self._socket.bind((device, _ETH_P_ALL))

    def packets(self) -> list[bytes]:
        """Returns all packets so far, each from its IP header on. It also works after `close`.

        Raises: OSError if the capture is incomplete, because then it proves no absence.
        """
        if self._socket.fileno() >= 0:
            self._read()
        if self._lost:
            raise OSError(f"the capture has lost {self._lost} packets: read it more often")
        return list(self._packets)

    def close(self) -> None:
        """Ends the capture."""
        with self._socket:
            self._read()

    def _read(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                packet, (_, protocol, *_) = self._socket.recvfrom(_PACKET_BYTES_MAX)
                if protocol == _ETH_P_IP:
                    self._packets.append(packet)
        _, lost = struct.unpack("II", self._socket.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))
        self._lost += lost
