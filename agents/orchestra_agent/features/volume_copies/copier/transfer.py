"""Connects a sender and a receiver within the copier's process, for a copy between two folders of a node."""

import contextlib
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra_agent.features.volume_copies.copier.frames import FrameStream, Interrupted


@contextlib.contextmanager
def _frames_on(link: socket.socket) -> Iterator[FrameStream]:
    with link, link.makefile("rb") as reader, link.makefile("wb") as writer:
        yield FrameStream(reader, writer)


def transfer_locally(
    send: Callable[[FrameStream], CopyResult], receive: Callable[[FrameStream], None]
) -> CopyResult:
    """Runs `send`, and `receive` in a thread. Returns the result of `send`, or raises the first error."""
    sender_socket, receiver_socket = socket.socketpair()

    def run_receiver() -> None:
        with _frames_on(receiver_socket) as frames:
            receive(frames)

    with ThreadPoolExecutor(1) as thread:
        receiving = thread.submit(run_receiver)
        try:
            with _frames_on(sender_socket) as frames:
                return send(frames)
        except (Interrupted, ConnectionError):
            # If the receiver has failed, this raises its error, which is the real cause.
            receiving.result()
            raise
