"""Channels of a trial's clients, with the credentials that Cluster.start has put into the environment."""

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import Channel
from orchestra.aio.rpc.limits import Keepalive
from orchestra.client.credentials import find_credentials


def dial(address: str, keepalive: Keepalive | None = None) -> Channel:
    """A channel with the client certificate of the running trial."""
    return open_channel(address, keepalive=keepalive, tls=find_credentials(address).tls(address))
