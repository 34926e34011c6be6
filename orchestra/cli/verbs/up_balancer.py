"""The TCP load balancer in front of the masters (control plane servers) of `orchestra up --masters 3`.

It gives a local cluster one port that survives the loss of a master, so that a kubeconfig can name a single
address. It needs no privileges, and forwards the bytes without terminating TLS. `orchestra up` runs this
module as a process of its own, because `up` replaces itself with a tiny program while it is idle, to free its
memory. The arguments are the HOST:PORT to listen on, followed by the HOST:PORT of each master.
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

    # The base class accepts connections, up to this many at once, and calls `_serve` for each.
    connections_max = 4096

    async def _serve(self, client_socket: socket.socket) -> None:
        # A broken connection is not logged here: the client reports it, or retries.
        with client_socket, contextlib.suppress(OSError):
            client_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # The base class chooses a ready master's address, or "" if none answers.
            if master := await self._assign_master():
                # `first` is for bytes that were already read from the client.
                await relay_bytes(client_socket, first=b"", master=master)


async def _run(address: str, masters: list[str], stop: asyncio.Event) -> int:
    try:
        listener = socket.create_server(host_and_port(address), backlog=1024)
    except OSError as error:
        print(f"error: cannot listen on {address}: {error.strerror}", file=sys.stderr)
        return 1
    # A master admits local processes of its own system user without credentials. Any user can connect through
    # this process, so the master must not admit it that way. `marked_as_relay` tells the master so, by
    # setting one of this process's resource limits to a special value that the master reads.
    with listener, marked_as_relay():
        await first_of(stop.wait(), _MasterBalancer(masters).serve(listener))
    return 0


if __name__ == "__main__":
    raise_open_files_limit()
    # `with_parent` makes this process stop when `up` ends.
    sys.exit(run_until_stopped(partial(_run, sys.argv[1], sys.argv[2:]), with_parent=True))
