"""A standalone program that tests whether hosts reach each other's ports.

`orchestra fleet up` sends this file to each host over SSH. So the file imports nothing of Orchestra, and must
run on Python 3.6. It is run in three steps: "listen" on the target hosts, "dial" or "identify" on the source
hosts, and "stop" on the targets.

Its arguments are the step, a token that identifies the host's listener, and the step's input as JSON. It
prints the step's result as JSON. A UDP probe contains its target's token, and a listener ignores any other
datagram.
"""

import contextlib
import json
import os
import select
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

# A listener exits by itself after this long, in case the step "stop" never comes.
_LISTENER_SECONDS_MAX = 120
# How long to try one target. That is long enough for a lost SYN to be retransmitted twice.
_DIAL_SECONDS = 5
# Many targets of the step "identify" are expected to be silent, so it waits less.
_IDENTIFY_SECONDS = 3
# How many datagrams are sent to a UDP target within that time.
_DATAGRAMS = 10
_SOCKET_TYPES = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def _bound_socket(protocol: str, number: int) -> socket.socket:
    """Returns a socket that is bound to the port on all addresses, for IPv4 and, if possible, IPv6."""
    try:
        sock = socket.socket(socket.AF_INET6, _SOCKET_TYPES[protocol])
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    except OSError:
        sock = socket.socket(socket.AF_INET, _SOCKET_TYPES[protocol])
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
    sock.bind(("", number))
    if protocol == "tcp":
        sock.listen(4096)
    return sock


def listen(token: str, ports: "list[tuple[str, int]]") -> "list[bool]":
    """Forks a process that listens on the ports. Returns for each (protocol, number) whether it was bound."""
    # The step "stop" finds the listener through this socket, whose name is in the abstract namespace.
    control = socket.socket(socket.AF_UNIX)
    control.bind("\0" + token)
    control.listen(1)
    sockets = {}
    for protocol, number in ports:
        # A port that is in use is reported as False.
        with contextlib.suppress(OSError):
            sockets[protocol, number] = _bound_socket(protocol, number)
    if os.fork():
        return [tuple(port) in sockets for port in ports]
    # The child detaches from the SSH session, so that the session can end.
    os.setsid()
    for stream in range(3):
        os.dup2(os.open(os.devnull, os.O_RDWR), stream)
    _serve(token, control, list(sockets.values()))
    os._exit(0)


def _serve(token: str, control: socket.socket, sockets: "list[socket.socket]") -> None:
    """Answers UDP probes until the step "stop" connects, and then tells it whether a probe has arrived.

    Each answer, over TCP too, has the token and the address from which the probe has come.
    """
    has_received = False
    deadline = time.monotonic() + _LISTENER_SECONDS_MAX
    watched = [*sockets, control]
    while time.monotonic() < deadline:
        for ready in select.select(watched, [], [], 1)[0]:
            if ready is control:
                for each in sockets:
                    each.close()
                control.accept()[0].sendall(b"1" if has_received else b"0")
                return
            if ready.type == socket.SOCK_STREAM:
                with contextlib.suppress(OSError):
                    connection, sender = ready.accept()
                    with connection:
                        connection.sendall(_answer(token, sender[0]))
                continue
            data, sender = ready.recvfrom(256)
            if data == token.encode():
                has_received = True
                # The reply stops the sender's retries. If it is lost, the step "stop" still reports that the
                # probe has arrived.
                with contextlib.suppress(OSError):
                    ready.sendto(_answer(token, sender[0]), sender)


def _answer(token: str, source: str) -> bytes:
    # A socket for both IP versions reports an IPv4 address as ::ffff:ADDRESS.
    address = source.rpartition(":")[2] if "." in source else source
    return f"{token} {address}".encode()


def stop(token: str) -> "bool | None":
    """Stops the listener. Returns whether it has received a UDP probe, or None if it had exited already."""
    with socket.socket(socket.AF_UNIX) as control:
        try:
            control.connect("\0" + token)
            return {b"1": True, b"0": False}.get(control.recv(1))
        except ConnectionError:
            return None


def dial(targets: "list[tuple[str, str, int, str]]") -> "list[str]":
    """Tests each target, and returns "open", "refused" or "lost" (no answer) for it.

    A target consists of the protocol, the address, the port, and the token of the listener there.
    """
    with ThreadPoolExecutor(16) as threads:
        return list(threads.map(lambda target: _dial_one(*target), targets))


def _dial_one(protocol: str, address: str, number: int, token: str) -> str:
    try:
        if protocol == "tcp":
            socket.create_connection((address, number), _DIAL_SECONDS).close()
            return "open"
        family, kind, _, _, socket_address = socket.getaddrinfo(address, number, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as sender:
            for _ in range(_DATAGRAMS):
                sender.sendto(token.encode(), socket_address)
                if select.select([sender], [], [], _DIAL_SECONDS / _DATAGRAMS)[0]:
                    return "open"
    except OSError as error:
        return "refused" if isinstance(error, ConnectionRefusedError) else "lost"
    return "lost"


def identify(targets: "list[tuple[str, str, int, str]]") -> "list[str]":
    """Returns for each target the source address that its listener has seen, or "" if that has not answered.

    Unlike `dial`, it is not misled by another machine that has the target's address on this network.
    """
    with ThreadPoolExecutor(64) as threads:
        return list(threads.map(lambda target: _identify_one(*target), targets))


def _identify_one(protocol: str, address: str, number: int, token: str) -> str:
    answer = b""
    with contextlib.suppress(OSError):
        found = socket.getaddrinfo(address, number, type=_SOCKET_TYPES[protocol])
        # A router forwards ports only in IPv4, and its name may have an IPv6 address too.
        family, kind, _, _, socket_address = min(found, key=lambda each: each[0] != socket.AF_INET)
        with socket.socket(family, kind) as sender:
            sender.settimeout(_IDENTIFY_SECONDS)
            sender.connect(socket_address)
            for _ in range(_DATAGRAMS):
                if protocol == "udp":
                    sender.send(token.encode())
                if select.select([sender], [], [], _IDENTIFY_SECONDS / _DATAGRAMS)[0]:
                    answer = sender.recv(256)
                    break
    sent_token, _, source = answer.decode(errors="replace").partition(" ")
    return source if sent_token == token else ""


def run_step(step: str, token: str, step_input: str) -> object:
    """Runs the named step with its input in JSON, and returns its result."""
    if step == "listen":
        return listen(token, json.loads(step_input))
    if step == "dial":
        return dial(json.loads(step_input))
    if step == "identify":
        return identify(json.loads(step_input))
    return stop(token)


if __name__ == "__main__":
    # The result gets a line of its own, whatever the host has printed before it.
    print("\n" + json.dumps(run_step(*sys.argv[1:])))
