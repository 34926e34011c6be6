"""The TCP load balancer in front of the masters of `orchestra up --masters 3`.

It gives a local cluster one port that survives the loss of a master, so that a kubeconfig can name a single
address. It needs no privileges, and forwards the bytes without terminating TLS.

Its arguments are the HOST:PORT to listen on, and then the HOST:PORT of each master.
"""

import asyncio
import contextlib
import socket
import sys
from functools import partial

from orchestra.aio.lifetime import run_until_stopped
from orchestra.aio.waiting import first_of
from orchestra.base.addresses import host_and_port
from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.cli.relay import MasterRelay, marked_as_relay, relay_bytes


class _MasterBalancer(MasterRelay):
    """Passes every connection to a master that is ready."""

    connections_max = 4096

    async def _serve(self, client_socket: socket.socket) -> None:
        # A broken connection is not logged here: the client reports it, or retries.
        with client_socket, contextlib.suppress(OSError):
            client_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if master := await self._assign_master():
                bytes_read_from_client = b""
                await relay_bytes(client_socket, bytes_read_from_client, master)


async def _run(address: str, masters: list[str], stop: asyncio.Event) -> int:
    try:
        listener = socket.create_server(host_and_port(address), backlog=1024)
    except OSError as error:
        print(f"error: cannot listen on {address}: {error.strerror}", file=sys.stderr)
        return 1
    with listener, marked_as_relay():
        await first_of(stop.wait(), _MasterBalancer(masters).serve(listener))
    return 0


if __name__ == "__main__":
    raise_open_files_limit()
    sys.exit(run_until_stopped(partial(_run, sys.argv[1], sys.argv[2:]), with_parent=True))
