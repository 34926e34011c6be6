"""Runs a workload's dump command for a backup, on the leader."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final

from orchestra.api.requests.pod_streams import PodStreams
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.features.backups.model.dumps import command_of, dumping_pods
from orchestra.objects.kinds import POD
from orchestra.objects.volumes.backups import TIMEOUT, SavedVolume
from orchestra.pb import streams_v1_pb2 as streams

_ERROR_BYTES_MAX: Final = 400


async def dump_chunks(
    objects: ObjectStore, pod_streams: PodStreams, saved: SavedVolume
) -> AsyncGenerator[bytes, None]:
    """Yields the command's standard output. Raises: ApiError, unless that is complete."""
    # The pod is chosen only now, because the sources before this one may have taken hours.
    pod = dumping_pods((await objects.list(POD, saved.namespace)).items).get(saved)
    if pod is None:
        raise BadRequest("its workload has no running pod")
    command = command_of(pod)
    request = streams.StreamRequest(
        namespace=saved.namespace, pod=pod.metadata.name, container=command.container
    )
    request.exec.command.extend(command.arguments)
    loop = asyncio.get_running_loop()
    deadline = loop.time() + command.timeout_seconds
    too_slow = BadRequest(f"its command took more than {command.timeout_seconds:g} s: {TIMEOUT} allows more")
    errors = b""
    has_output = False
    output = streams.StreamOutput()
    async with aclosing(pod_streams.open(request, _no_input())) as outputs:
        while not output.HasField("exit_code"):
            # A command that always has output ready would never meet the timeout below.
            if loop.time() > deadline:
                raise too_slow
            try:
                async with asyncio.timeout_at(deadline):
                    output = streams.StreamOutput.FromString(await anext(outputs))
            except TimeoutError:
                raise too_slow from None
            except StopAsyncIteration:
                raise Unavailable("its command was interrupted") from None
            errors = (errors + output.stderr)[-_ERROR_BYTES_MAX:]
            if output.data:
                has_output = True
                yield output.data
    if output.exit_code or not has_output:
        # Notifications recognize these words, and leave out the output that follows them.
        problem = f"exited with code {output.exit_code}" if output.exit_code else "printed nothing"
        text = "".join(
            each if each.isprintable() else " " for each in errors.decode(errors="replace")
        ).strip()
        raise BadRequest(f"its command {problem}: {text}" if text else f"its command {problem}")


async def _no_input() -> AsyncIterator[bytes]:
    yield streams.StreamInput(end=True).SerializeToString()
