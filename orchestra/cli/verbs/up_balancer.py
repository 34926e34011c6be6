"""The TCP load balancer in front of the masters (control plane servers) of `orchestra up --masters 3`.

It gives a local cluster one port that survives the loss of a master, so that a kubeconfig can name a single
address. It needs no privileges, and forwards the bytes without terminating TLS.

It runs as a separate process, because `orchestra up` frees its own memory when idle by calling exec(), which
would end the balancer. The arguments are the HOST:PORT to listen on, and then the HOST:PORT of each master.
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
    # A master requires no credentials on a connection from a local process of its own Unix user, such as this
    # one. But any user can connect through this process. So `marked_as_relay` sets the otherwise unused
    # RLIMIT_LOCKS to 0, which tells the master to require credentials on this process's connections.
    with listener, marked_as_relay():
        await first_of(stop.wait(), _MasterBalancer(masters).serve(listener))
    return 0


if __name__ == "__main__":
    raise_open_files_limit()
    # `with_parent` makes this process stop when `up` ends.
    sys.exit(run_until_stopped(partial(_run, sys.argv[1], sys.argv[2:]), with_parent=True))
