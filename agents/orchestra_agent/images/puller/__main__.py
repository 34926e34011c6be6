"""The puller's entry point. The only argument is the image store's directory, DATA_DIR/images."""

import asyncio
import fcntl
import os
import sys
from pathlib import Path

from orchestra_agent.images.puller.jobs import JobRunner


def main() -> None:
    """Runs the agent's requests, such as image pulls, until the agent closes standard input or dies."""
    root = Path(sys.argv[1])
    # Only one puller may use the directory. This blocks while the previous puller process is still exiting.
    fcntl.flock(os.open(root, os.O_DIRECTORY), fcntl.LOCK_EX)
    asyncio.new_event_loop().run_until_complete(JobRunner(root).serve())
    # Do not wait for threads that are unpacking layers. The image store survives a kill at any moment.
    os._exit(0)


if __name__ == "__main__":
    main()
