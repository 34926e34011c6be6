"""The entry point of the copier, which runs one command on a PersistentVolume.

`copier_process.py` is the other side of this protocol. The arguments are the volume's
directory, a lock file that lets only one copier of the node pause containers at a time, the file descriptor
of a socket to the agent, the serialized `CopyCommand` in hex, and two thresholds: how many bytes and inodes
must stay free on the disk while the copier writes. If less were free, the agent would evict pods for disk
pressure.

The data of a copy passes through standard input and output; see `frames.py`. The socket carries lines of
JSON. The copier's first line is `{}`, which the agent ignores. When the copier sends `{"pause": true}`, the
agent answers with a list of pids: one process of each container that uses the volume. The copier pauses these
containers, and sends `{"pause": false}` once it has resumed them. Its last line is `{"result": ...}`, with a
serialized protobuf message in hex, or `{"error": ...}`, with a text.
"""

import contextlib
import ctypes
import json
import resource
import signal
import socket
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from orchestra_agent.features.backups.copier import verbs as backup_verbs
from orchestra_agent.features.volume_copies.copier import verbs
from orchestra_agent.features.volume_copies.copier.frames import FrameStream
from orchestra_agent.features.volume_copies.copier.live.policy import Pause
from orchestra_agent.features.volume_copies.copier.pause import paused

_PR_SET_PDEATHSIG = 1


def run_command(
    command: CopyCommand, path: Path, frames: FrameStream, pause: Pause, thresholds: Sequence[int] = ()
) -> CopyResult:
    if (result := backup_verbs.run_command(command, path, frames, pause, thresholds)) is not None:
        return result
    return verbs.run_command(command, path, frames, pause, thresholds)


def main(volume_directory: str, lock: str, descriptor: str, command: str, *thresholds: str) -> None:
    """Runs the command.

    The process is killed when the agent exits, so that it cannot act on an outdated command.
    """
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    # Walking a directory tree keeps a file descriptor open for each level.
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    agent = socket.socket(fileno=int(descriptor)).makefile("rw")

    def send_to_agent(**message: object) -> None:
        print(json.dumps(message), file=agent, flush=True)

    @contextlib.contextmanager
    def pause(seconds: float) -> Iterator[None]:
        """Freezes the containers that use the volume during the block, so that the copy is consistent."""
        send_to_agent(pause=True)
        try:
            with paused(json.loads(agent.readline()), Path(lock), seconds):
                yield
        finally:
            send_to_agent(pause=False)

    # If the agent died before the prctl call, no SIGKILL will come. Sending this empty message then raises.
    send_to_agent()
    frames = FrameStream(sys.stdin.buffer, sys.stdout.buffer)
    try:
        parsed_command = CopyCommand.FromString(bytes.fromhex(command))
        result = run_command(
            parsed_command, Path(volume_directory), frames, pause, list(map(int, thresholds))
        )
    except OSError as error:
        send_to_agent(error=f"{error.filename or volume_directory}: {error.strerror}")
    except OrchestraError as error:
        send_to_agent(error=str(error))
    else:
        send_to_agent(result=result.SerializeToString().hex())


if __name__ == "__main__":
    main(*sys.argv[1:])
