"""The copier's entry point, which carries out one command and exits.

Its arguments are the volume's directory, the lock file for pauses, the descriptor of a socket to the agent,
the command in hex, and the disk's eviction thresholds. Frames go through stdin and stdout. The socket carries
lines of JSON: the copier asks the agent for the processes to pause, says when they go on, and ends with
`result` or `error`.
"""

import contextlib
import ctypes
import json
import resource
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.startup.garbage_collection import skip_last_collections
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra_agent.volumes.copier.frames import Frames
from orchestra_agent.volumes.copier.pause import paused
from orchestra_agent.volumes.copier.verbs import carry_out

_PR_SET_PDEATHSIG = 1


def main(home: str, lock: str, descriptor: str, command: str, *thresholds: str) -> None:
    """Carries out the command.

    The process dies with the agent, so that it cannot act on an outdated order.
    """
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    # A walk keeps a descriptor open for each level of folders.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    agent = socket.socket(fileno=int(descriptor)).makefile("rw")

    def tell(**message: object) -> None:
        print(json.dumps(message), file=agent, flush=True)

    @contextlib.contextmanager
    def pause() -> Iterator[None]:
        tell(pause=True)
        with paused(json.loads(agent.readline()), Path(lock)):
            yield
        tell(pause=False)

    # This empty message fails if the agent has died before the prctl took effect.
    tell()
    frames = Frames(sys.stdin.buffer, sys.stdout.buffer)
    try:
        order = CopyCommand.FromString(bytes.fromhex(command))
        result = carry_out(order, Path(home), frames, pause, list(map(int, thresholds)))
    except OSError as error:
        tell(error=f"{error.filename or home}: {error.strerror}")
    except OrchestraError as error:
        tell(error=str(error))
    else:
        tell(result=result.SerializeToString().hex())


if __name__ == "__main__":
    skip_last_collections()
    main(*sys.argv[1:])
