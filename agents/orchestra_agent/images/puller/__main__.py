"""Starts the puller. Its argument is DATA_DIR/images."""

import asyncio
import fcntl
import gc
import os
import sys
from pathlib import Path


def main() -> None:
    """Runs until the agent closes standard input, or dies."""
    root = Path(sys.argv[1])
    gc.disable()
    # Importing aiohttp loads the machine's certificate authorities, which takes 50 ms. That is avoided here,
    # since sessions load their own.
    authorities = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    from orchestra_agent.images.puller.jobs import Jobs

    del os.environ["SSL_CERT_FILE"]
    if authorities is not None:
        os.environ["SSL_CERT_FILE"] = authorities
    gc.freeze()
    gc.enable()
    # The previous puller may still be ending.
    fcntl.flock(os.open(root, os.O_DIRECTORY), fcntl.LOCK_EX)
    asyncio.new_event_loop().run_until_complete(Jobs(root).serve())
    # The process exits without waiting for its threads, because all that is on the disk is made to survive a
    # kill.
    os._exit(0)


if __name__ == "__main__":
    main()
