"""`nodes/NAME/proxy/logs/`: answers with a file or a directory of a node's log folder, as a kubelet does.

The API server emulates the kubelet's endpoints in `kubelet.py`, which calls `answer`. The node agent
(Orchestra's kubelet) reads the folder, and rejects a path that leads out of it.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final
from urllib.parse import unquote_to_bytes

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.reverse_proxy import escape_target
from orchestra.base.errors import BadRequest, Forbidden, NotFound, Unavailable
from orchestra.pb import streams_v1_pb2 as streams

_PATH_BYTES_MAX: Final = 4096
# Pods control the content of their logs. A browser must not interpret a log as HTML, because its scripts
# would then run with the same origin as Orchestra's web dashboard.
_NO_SNIFFING: Final = ("x-content-type-options", "nosniff")


async def answer(call: RestCall, pod_streams: PodStreams) -> HttpResponse | None:
    """Answers a GET of `logs` or of a path below it. Raises: ApiError, ConnectionError.

    `pod_streams` opens streams to node agents, here for the node's logs. The result is a redirect, or None
    once the response has been sent through `call.request`, the HTTP exchange with the client.
    """
    request = call.request
    # `call.target` is the parsed URL. This is the part of its path after "/proxy", still percent-encoded.
    path_suffix = call.target.path_suffix
    path = unquote_to_bytes(path_suffix.lstrip("/").removeprefix("logs").encode("latin-1", "replace"))
    if len(path) > _PATH_BYTES_MAX:
        raise BadRequest(f"the path of a node's log can have at most {_PATH_BYTES_MAX} bytes")
    stream_request = streams.StreamRequest(node_log=streams.NodeLogRequest(node=call.target.name, path=path))
    async with aclosing(pod_streams.open(stream_request, _no_input())) as messages:
        # The agent's first message says whether the path is a file or a directory. The rest have the content.
        file_type = streams.StreamOutput.FromString(await anext(messages, b"")).entry
        if file_type == streams.FORBIDDEN:
            raise Forbidden("only readable files and directories within the node's log folder are served")
        if file_type not in (streams.FILE, streams.DIRECTORY):
            raise NotFound("the node's log folder has no such file")
        if file_type == streams.DIRECTORY and not path_suffix.endswith("/"):
            # The links in a listing are relative. `escape_target` percent-encodes what HTTP does not allow.
            return HttpResponse(301, (("location", f"{escape_target(call.target.path)}/"),))
        first = streams.StreamOutput.FromString(await anext(messages, b"")).data
        await request.begin(200, (("content-type", _media_type(file_type, first)), _NO_SNIFFING))
        await request.write(first)
        try:
            async for message in messages:
                await request.write(streams.StreamOutput.FromString(message).data)
        except (BadRequest, Unavailable) as error:
            raise ConnectionAbortedError("the node's log was cut off") from error
    return None


def _media_type(file_type: int, start: bytes) -> str:
    """Guesses the media type from the first bytes. The agent sends the listing of a directory as HTML."""
    if file_type == streams.DIRECTORY:
        return "text/html; charset=utf-8"
    return "application/octet-stream" if b"\0" in start[:512] else "text/plain; charset=utf-8"


async def _no_input() -> AsyncIterator[bytes]:
    """Yields the messages from us to the agent, which ignores them: an empty one, and then no more.

    It never returns, so our direction of the stream stays open.
    """
    yield b""
    await asyncio.Event().wait()
