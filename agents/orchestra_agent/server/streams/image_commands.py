"""Serves the `orchestra image` commands that act on this node's images: list, prune, remove and pull."""

import asyncio
import os
import time
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import images_v1_pb2 as pb
from orchestra_agent.images.contract import ImageFailure, Images, ListedImage
from orchestra_agent.server.streams.call import StreamCall

# The interval between the progress messages of a pull, in seconds.
_PROGRESS_S: Final = 0.25
_LABELS_CHARS_MAX: Final = 32 << 10


async def run_command(
    call: StreamCall, command: wire.ImageCommand, images: Images, pull_refusal: str
) -> None:
    """Runs the command, and sends its response on `call`.

    `pull_refusal` is the error message with which a pull is refused, or "" to allow pulls. A prune removes
    all images that are not in use, and responds with the list of those that it has removed.

    Raises: ImageFailure.
    """
    answer: pb.ImageList | pb.PullProgress | pb.RemoveResponse
    try:
        match command.WhichOneof("command"):
            case "list" if command.list.ids:
                wanted = (each for each in images.list_images() if each.id in command.list.ids)
                answer = pb.ImageList(images=map(_message_with_labels, wanted))
            case "list":
                answer = pb.ImageList(images=map(_message, images.list_images()))
            case "prune":
                answer = pb.ImageList(images=map(_message, await images.prune()))
            case "remove":
                await images.remove(command.remove.image)
                answer = pb.RemoveResponse()
            case "pull" if pull_refusal:
                raise ImageFailure(pull_refusal)
            case "pull":
                answer = await _pull(call, command.pull, images)
            case _:
                raise ImageFailure("this node's agent does not know the command: upgrade it")
    except OSError as error:
        raise ImageFailure(f"cannot change the node's images: {error}") from error
    await call.send(data=answer.SerializeToString())


async def _pull(call: StreamCall, request: pb.PullRequest, images: Images) -> pb.PullProgress:
    """Pulls an image while sending its progress, and returns the final message."""
    # The holder keeps the image from being removed until it is released.
    holder = f"pull/{os.urandom(8).hex()}"
    latest_progress = pb.PullProgress()

    def progress(arrived: int, total: int) -> None:
        latest_progress.arrived_bytes = arrived
        latest_progress.total_bytes = total

    pulling = asyncio.create_task(
        images.ensure(
            request.image,
            policy=request.policy or "Always",
            secrets=request.secrets,
            holder=holder,
            progress=progress,
        )
    )
    try:
        while not pulling.done():
            await call.send(data=latest_progress.SerializeToString())
            await asyncio.wait([pulling], timeout=_PROGRESS_S)
        image = pulling.result()
    finally:
        pulling.cancel()
        images.release(holder)
    latest_progress.arrived_bytes = latest_progress.total_bytes
    listed = next(each for each in images.list_images() if each.id == image.id)
    latest_progress.image.CopyFrom(_message(listed))
    return latest_progress


def _message_with_labels(image: ListedImage) -> pb.Image:
    message = _message(image)
    labels = image.config.labels
    if sum(len(key) + len(value) for key, value in labels.items()) <= _LABELS_CHARS_MAX:
        message.settings.labels.update(labels)
    return message


def _message(image: ListedImage) -> pb.Image:
    return pb.Image(
        id=image.id,
        names=image.names,
        size_bytes=image.size_bytes,
        unused_seconds=0 if image.is_held else max(0, time.time_ns() - image.used_ns) // NS_PER_SECOND,
        in_use=image.is_held,
        settings=pb.ImageSettings(
            volumes=image.config.volumes,
            exposed_ports=image.config.exposed_ports,
            health_test=image.health_check.test if image.health_check else (),
        ),
    )
