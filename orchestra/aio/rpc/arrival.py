"""The addresses of an agent's connection to a master, from which the leader derives the node's site.

A master or a process that passes an agent's session on to the leader adds these addresses to the call as the
metadata ARRIVAL, because the leader sees only the connection of the relay. An agent could send that metadata
too. It would gain nothing, because it may also name its own site and its public address.
"""

from typing import Final, NamedTuple

from orchestra.aio.rpc.contract import Context, Metadata

# Its value is the three fields of `Arrival`, separated by commas.
ARRIVAL: Final = "orchestra-arrival"
_LOOPBACK: Final = "127.0.0.1"


class Arrival(NamedTuple):
    """The connection of an agent to a master. An empty field is unknown."""

    # The IP address from which the connection arrives. For a Unix socket, both addresses are 127.0.0.1.
    source: str = ""
    # The master's own IP address on this connection.
    destination: str = ""
    # The name of the master that has accepted the connection.
    master: str = ""

    @property
    def is_local(self) -> bool:
        """Whether the connection comes from the master's own machine."""
        return bool(self.source) and self.source in (self.destination, _LOOPBACK)

    def metadata(self) -> Metadata:
        """Returns the metadata for the call that passes the session on."""
        return ((ARRIVAL, ",".join(self)),)


def _plain(host: str) -> str:
    """Removes the brackets and the zone of an IPv6 address, and unwraps an IPv4 address."""
    return host.strip("[]").partition("%")[0].removeprefix("::ffff:")


def arrival_of(context: Context, master: str) -> Arrival:
    """Returns how a call has arrived. `master` is this master's name, or "" if that is unknown."""
    passed_on = str(dict(context.invocation_metadata()).get(ARRIVAL, ""))
    if passed_on:
        found = Arrival(*passed_on[:512].split(",", 2))
        return found._replace(master=found.master or master)
    peer = context.peer()
    if peer.startswith("unix:"):
        return Arrival(_LOOPBACK, _LOOPBACK, master)
    socket = context.origin().socket
    try:
        destination = "" if socket is None else _plain(socket.getsockname()[0])
    except OSError:
        # The agent has disconnected already.
        destination = ""
    return Arrival(_plain(peer.rpartition(":")[0]), destination, master)
