"""Keeps the agent from registering with a master whose release is too old."""

from typing import Final

from orchestra.aio.rpc.contract import CallError, Channel, Code
from orchestra.base.versions import OLDEST_PEER, is_too_old, too_old_message

_VERSION: Final = "/orchestra.api.v1.Cluster/Version"


async def refuse_if_too_old(channel: Channel) -> None:
    """Raises ConnectionRefusedError if the master is too old, and CallError if it is gone."""
    release = await channel.announced_release()
    if release is not None and release >= OLDEST_PEER:
        return
    try:
        answer = await channel.unary_unary(_VERSION)(b"")
    except CallError as error:
        if error.code is Code.UNAVAILABLE:
            raise
        # The master rejects this caller. The session's own call shows whether that matters.
        return
    from google.protobuf.wrappers_pb2 import StringValue

    # The version is the answer's field 1. Its real type would load the messages of all kinds.
    version = StringValue.FromString(answer).value
    if is_too_old(version):
        raise ConnectionRefusedError(too_old_message("the master", version))
