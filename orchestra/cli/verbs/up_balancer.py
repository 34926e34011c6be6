"""The load balancer in front of the masters of `orchestra up --masters 3`.

It gives a local cluster one port that survives the loss of a master, so that its kubeconfig is static. It
needs no privileges, and passes each connection on unopened. `LocalCluster` runs it as a process of its own,
because `up` itself hibernates. Its arguments are the HOST:PORT to listen on, and those of the masters.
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
from orchestra.cli.relay import Relay, pass_on, untrusted


class Balancer(Relay):
    """Passes every connection to a master that is ready."""

    connections_max = 4096

    async def _serve(self, peer: socket.socket) -> None:
        # A broken connection needs no word here: its client says so, or tries again.
        with peer, contextlib.suppress(OSError):
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if master := await self._master_for_this():
                await pass_on(peer, b"", master)


async def _run(address: str, masters: list[str], stop: asyncio.Event) -> int:
    try:
        listener = socket.create_server(host_and_port(address), backlog=1024)
    except OSError as error:
        print(f"error: cannot listen on {address}: {error.strerror}", file=sys.stderr)
        return 1
    with listener, untrusted():
        await first_of(stop.wait(), Balancer(masters).serve(listener))
    return 0


if __name__ == "__main__":
    raise_open_files_limit()
    sys.exit(run_until_stopped(partial(_run, sys.argv[1], sys.argv[2:]), with_parent=True))
