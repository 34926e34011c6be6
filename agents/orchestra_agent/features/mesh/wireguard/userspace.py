"""Starts and controls wireguard-go, the userspace implementation of WireGuard, for kernels that lack one.

The process serves one TUN device, and outlives the agent. It exits when its device is deleted.

Source: https://www.wireguard.com/xplatform/
"""

import errno
import os
import socket
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import ip_network
from typing import Final

from orchestra_agent.features.mesh.wireguard.config import DeviceState, Endpoint, PeerChange, PeerState

_SOCKET_FOLDER: Final = "/var/run/wireguard"
_TIMEOUT_SECONDS: Final = 10.0


def start(program: str, name: str, tun_fd: int | None = None) -> None:
    """Starts wireguard-go, and returns once its control socket exists. Raises: OSError.

    `tun_fd` is the open TUN device with this name. Without it, wireguard-go creates the device.
    """
    # Nothing is inherited from this process's environment, because with LOG_LEVEL the daemon would keep the
    # pipe open.
    environment = {} if tun_fd is None else {"WG_TUN_FD": str(tun_fd)}
    try:
        # The program forks a daemon and exits.
        result = subprocess.run(
            [program, name], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            cwd="/", env=environment, pass_fds=() if tun_fd is None else (tun_fd,),
            timeout=_TIMEOUT_SECONDS, check=False, start_new_session=True,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"{program} has not started after {_TIMEOUT_SECONDS:g} s") from None
    if result.returncode:
        # The reason is the last line, after a banner.
        reason = result.stdout.decode(errors="replace").strip().rpartition("\n")[2]
        raise OSError(f"{program} has failed: {reason or f'exit code {result.returncode}'}")


class UserspaceControl:
    """The wireguard-go process that serves the device with this name."""

    def __init__(self, name: str) -> None:
        self._path = f"{_SOCKET_FOLDER}/{name}.sock"

    def read(self) -> DeviceState:
        return decode_device(self._call(["get=1"]))

    def change(self, peers: Sequence[PeerChange], private_key: bytes = b"", port: int = 0) -> None:
        lines = ["set=1"]
        if private_key:
            lines.append(f"private_key={private_key.hex()}")
        if port:
            lines.append(f"listen_port={port}")
        for peer in peers:
            lines += _encode_peer(peer)
        self._call(lines)

    def _call(self, lines: Sequence[str]) -> list[str]:
        """Sends a request, and returns the lines of the response before its status."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_TIMEOUT_SECONDS)
            connection.connect(self._path)
            connection.sendall(("\n".join(lines) + "\n\n").encode())
            response = []
            with connection.makefile(encoding="ascii") as reader:
                for line in reader:
                    if not line.startswith("errno="):
                        response.append(line.rstrip("\n"))
                    elif number := abs(int(line.removeprefix("errno="))):
                        raise OSError(number, os.strerror(number))
                    else:
                        return response
        raise OSError(errno.ECONNRESET, "wireguard-go has closed its control socket")


def _encode_peer(peer: PeerChange) -> Iterator[str]:
    yield f"public_key={peer.public_key.hex()}"
    if peer.remove:
        yield "remove=true"
    if peer.endpoint is not None:
        yield f"endpoint={peer.endpoint}"
    if peer.keepalive_seconds is not None:
        yield f"persistent_keepalive_interval={peer.keepalive_seconds}"
    if peer.replace_allowed_ips:
        yield "replace_allowed_ips=true"
    for network in peer.allowed_ips:
        yield f"allowed_ip={network}"


def decode_device(lines: Iterable[str]) -> DeviceState:
    """Decodes the response to `get`: the device's lines, and then a section for each `public_key`."""
    device: dict[str, list[str]] = {}
    sections: dict[bytes, dict[str, list[str]]] = {}
    section = device
    for line in lines:
        key, _, value = line.partition("=")
        if key == "public_key":
            section = sections[bytes.fromhex(value)] = {}
        else:
            section.setdefault(key, []).append(value)
    peers = {
        key: PeerState(
            endpoint=Endpoint.parse(_value(peer, "endpoint", "")),
            allowed_ips=frozenset(map(ip_network, peer.get("allowed_ip", ()))),
            keepalive_seconds=int(_value(peer, "persistent_keepalive_interval", "0")),
            handshake_at=int(_value(peer, "last_handshake_time_sec", "0")),
            received_bytes=int(_value(peer, "rx_bytes", "0")),
        )
        for key, peer in sections.items()
    }
    private_key = bytes.fromhex(_value(device, "private_key", ""))
    return DeviceState(private_key, int(_value(device, "listen_port", "0")), peers)


def _value(section: dict[str, list[str]], key: str, default: str) -> str:
    return section[key][0] if key in section else default
