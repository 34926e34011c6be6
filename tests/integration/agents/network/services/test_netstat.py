"""The list of listening sockets."""

import socket
import subprocess
import sys

from orchestra_agent.network.kernel.netstat import (
    ListeningSocket,
    listening_sockets,
    parse_table,
    program_on_port,
)

# Lines of /proc/net/tcp on a little-endian machine.
TCP = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4242 1 0 100 0"
CONNECTED = TCP.replace(" 0A ", " 01 ")


def test_a_line_of_proc_net_tcp_is_parsed() -> None:
    assert list(parse_table([TCP, CONNECTED, ""], "TCP", "0A")) == [
        ListeningSocket("TCP", "127.0.0.1", 8080, 4242)
    ]


def test_ipv4_and_ipv6_sockets_are_found() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as four,
        socket.create_server(("::1", 0), family=socket.AF_INET6) as six,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams,
    ):
        datagrams.bind(("127.0.0.1", 0))
        found = {(one.protocol, one.address, one.port) for one in listening_sockets()}
        assert ("TCP", "127.0.0.1", four.getsockname()[1]) in found
        assert ("TCP", "::1", six.getsockname()[1]) in found
        assert ("UDP", "127.0.0.1", datagrams.getsockname()[1]) in found


BUSY_SERVER = r"""
import os, socket
with open("/proc/self/comm", "wb") as name:
    name.write(b"caf\xe9")
files = [os.dup(1) for _ in range(50)]
server = socket.create_server(("127.0.0.1", 0))
print(server.getsockname()[1], flush=True)
while True:
    os.closerange(files[0], files[-1] + 1)
    files = [os.dup(1) for _ in files]
"""


def test_a_program_is_named_while_it_closes_files_and_whatever_its_name() -> None:
    with subprocess.Popen([sys.executable, "-c", BUSY_SERVER], stdout=subprocess.PIPE) as server:
        try:
            port = int(server.stdout.readline())
            named = {program_on_port("127.0.0.1", port) for _ in range(10)}
        finally:
            server.kill()
    assert named == {f"caf\ufffd (process {server.pid})"}
