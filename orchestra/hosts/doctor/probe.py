"""Tries ports between hosts. Its source is sent to them, and runs on any Python from 3.6 on.

Arguments: a step of `STEPS`, a token that names this run, and the step's input as JSON. It prints JSON.
No verdict depends on a process being quick: the kernel accepts connections, and queues datagrams.
"""

import contextlib
import json
import os
import select
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

# A listener ends by itself if its caller has gone.
_LIFE_SECONDS = 120
# Long enough for a lost SYN to be sent again twice.
_PATIENCE_SECONDS = 5
_DATAGRAMS = 10
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def _bound(protocol: str, number: int) -> socket.socket:
    try:
        made = socket.socket(socket.AF_INET6, _KINDS[protocol])
        made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    except OSError:
        made = socket.socket(socket.AF_INET, _KINDS[protocol])
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
    made.bind(("", number))
    if protocol == "tcp":
        made.listen(4096)
    return made


def listen(token: str, ports: Any) -> Any:
    """Forks a process that listens on the ports. Returns for each [protocol, number] whether it is bound."""
    control = socket.socket(socket.AF_UNIX)
    control.bind("\0" + token)
    control.listen(1)
    sockets = {}
    for protocol, number in ports:
        # The result says that the port is taken.
        with contextlib.suppress(OSError):
            sockets[protocol, number] = _bound(protocol, number)
    if os.fork():
        return [tuple(port) in sockets for port in ports]
    os.setsid()
    for stream in range(3):
        os.dup2(os.open(os.devnull, os.O_RDWR), stream)
    _serve(token, control, list(sockets.values()))
    os._exit(0)


def _serve(token: str, control: socket.socket, sockets: "list[socket.socket]") -> None:
    has_heard = False
    end = time.monotonic() + _LIFE_SECONDS
    watched = [each for each in sockets if each.type == socket.SOCK_DGRAM] + [control]
    while time.monotonic() < end:
        for ready in select.select(watched, [], [], 1)[0]:
            if ready is control:
                for each in sockets:
                    each.close()
                control.accept()[0].sendall(b"1" if has_heard else b"0")
                return
            data, sender = ready.recvfrom(256)
            if data == token.encode():
                has_heard = True
                # The answer only saves the sender its wait.
                with contextlib.suppress(OSError):
                    ready.sendto(b"!", sender)


def stop(token: str, _: Any) -> Any:
    """Ends the listener. Returns whether it received a datagram, or None if it had ended already."""
    with socket.socket(socket.AF_UNIX) as control:
        try:
            control.connect("\0" + token)
            return {b"1": True, b"0": False}.get(control.recv(1))
        except ConnectionError:
            return None


def dial(_: str, targets: Any) -> Any:
    """Returns "open", "refused" or "lost" for each [protocol, address, number, its listener's token]."""
    with ThreadPoolExecutor(16) as threads:
        return list(threads.map(lambda target: _try(*target), targets))


def _try(protocol: str, address: str, number: int, token: str) -> str:
    try:
        if protocol == "tcp":
            socket.create_connection((address, number), _PATIENCE_SECONDS).close()
            return "open"
        family, kind, _, _, place = socket.getaddrinfo(address, number, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as sender:
            for _ in range(_DATAGRAMS):
                sender.sendto(token.encode(), place)
                if select.select([sender], [], [], _PATIENCE_SECONDS / _DATAGRAMS)[0]:
                    return "open"
    except OSError as error:
        return "refused" if isinstance(error, ConnectionRefusedError) else "lost"
    return "lost"


STEPS = {"listen": listen, "dial": dial, "stop": stop}

if __name__ == "__main__":
    print("\n" + json.dumps(STEPS[sys.argv[1]](sys.argv[2], json.loads(sys.argv[3]))))
