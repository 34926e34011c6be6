"""The client of the RPC Hello, which asks a member of the store's Raft group for its view of the cluster.

The response has the member's cluster id and member id, the Raft leader that it knows, the membership, and any
problem such as a full disk.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from orchestra.aio.rpc.channel import TlsFor, no_tls, open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.limits import PEER_KEEPALIVE
from orchestra.aio.rpc.services import stub
from orchestra.aio.rpc.status import from_call_error
from orchestra.base.errors import ApiError
from orchestra.pb import raft_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.pb.raft_v1_pb2_grpc import PeersAsyncStub

# The default timeout of a call.
HELLO_SECONDS = 2.0


class AskHello(Protocol):
    """The signature of `ask_hello`. Tests that simulate the network pass their own implementation."""

    async def __call__(
        self,
        addresses: Sequence[str],
        *,
        cluster: str = "",
        member: int = 0,
        timeout_seconds: float = HELLO_SECONDS,
    ) -> Mapping[str, pb.HelloResponse | ApiError]: ...


async def ask_hello(
    addresses: Sequence[str],
    *,
    cluster: str = "",
    member: int = 0,
    timeout_seconds: float = HELLO_SECONDS,
    tls: TlsFor = no_tls,
) -> Mapping[str, pb.HelloResponse | ApiError]:
    """Calls Hello at all addresses concurrently, and returns the response or the error of each.

    A member of a cluster other than `cluster` answers with PreconditionFailed; "" accepts any cluster.
    `member` is the id of the member that is expected to answer. It is sent, but the server does not check it.
    `tls` returns the TLS settings for an address, or None for plain text.
    """
    request = pb.HelloRequest(cluster=cluster, member=member)
    answers = await asyncio.gather(*(_ask(address, request, timeout_seconds, tls) for address in addresses))
    return dict(zip(addresses, answers, strict=True))


async def _ask(
    address: str, request: pb.HelloRequest, seconds: float, tls: TlsFor
) -> pb.HelloResponse | ApiError:
    async with open_channel(address, keepalive=PEER_KEEPALIVE, tls=tls(address)) as channel:
        peers: PeersAsyncStub = stub(channel, pb.DESCRIPTOR.services_by_name["Peers"])
        try:
            answer: pb.HelloResponse = await peers.Hello(request, timeout=seconds)
        except CallError as error:
            api_error = from_call_error(error, address)
            api_error.__cause__ = error
            return api_error
        return answer
