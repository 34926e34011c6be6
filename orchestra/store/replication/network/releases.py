"""Recognizes a master whose release is too old to run beside this one.

A master names its version in the metadata of its Raft streams, but 0.7.0 does not, and speaks the same Raft
protocol as its predecessors. Its API tells its version, but opens only after the master has joined the group.
So such a master is asked, through gRPC's reflection, for a `.proto` file that 0.7.0 has introduced.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from orchestra.aio.rpc.channel import TlsFor, open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.limits import PEER_KEEPALIVE
from orchestra.base.versions import is_too_old, too_old_message

_REFLECTION: Final = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"
# A master loads this file before it opens any port.
_FILE_OF_OLDEST_PEER: Final = "orchestra/pb/api_v1_actors.proto"
# Less than the time for which a peer waits until its stream is accepted.
_ANSWER_SECONDS: Final = 1.5


async def release_refusal(addresses: Iterable[str], tls: TlsFor, version: str = "") -> str | None:
    """Returns why a master is refused, "" if it is not, or None if it answers at none of its addresses.

    `version` is the one that the master has named, if any. An address may be of its peer port or its API.
    """
    addresses = list(dict.fromkeys(addresses))
    if version:
        peer = f"the master at {','.join(addresses)}"
        return too_old_message(peer, version) if is_too_old(version) else ""
    questions = [asyncio.ensure_future(_ask(address, tls)) for address in addresses]
    try:
        for question in asyncio.as_completed(questions):
            if (refusal := await question) is not None:
                return refusal
    finally:
        for question in questions:
            question.cancel()
    return None


async def _ask(address: str, tls: TlsFor) -> str | None:
    from grpc_reflection.v1alpha import reflection_pb2 as pb

    request = pb.ServerReflectionRequest(file_by_filename=_FILE_OF_OLDEST_PEER)
    try:
        async with (
            asyncio.timeout(_ANSWER_SECONDS),
            open_channel(address, keepalive=PEER_KEEPALIVE, tls=tls(address)) as channel,
        ):
            call = channel.stream_stream(_REFLECTION)()
            await call.write(request.SerializeToString())
            answer = await call.read()
    except (CallError, OSError):
        return None
    if not isinstance(answer, bytes):
        return None
    has_file = pb.ServerReflectionResponse.FromString(answer).HasField("file_descriptor_response")
    return "" if has_file else too_old_message(f"the master at {address}")
