"""The entry point of the puller, the node agent's child process that downloads and unpacks images.

`images/puller_process.py` starts it. The only argument is the image store's directory, DATA_DIR/images.
"""

import asyncio
import fcntl
import gc
import os
import sys
from pathlib import Path


def main() -> None:
    """Runs the agent's requests, such as image pulls, until the agent closes standard input or dies."""
    root = Path(sys.argv[1])
    # Garbage collection during the imports would only slow down the start.
    gc.disable()
    # Importing aiohttp loads the system's CA certificates, which takes 50 ms. Pointing SSL_CERT_FILE at
    # /dev/null during the import avoids that. Our registry client loads the certificates when it needs them.
    ca_file = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    from orchestra_agent.images.puller.jobs import JobRunner

    del os.environ["SSL_CERT_FILE"]
    if ca_file is not None:
        os.environ["SSL_CERT_FILE"] = ca_file
    gc.freeze()
    gc.enable()
    # Only one puller may use the directory. This blocks while the previous puller process is still exiting.
    fcntl.flock(os.open(root, os.O_DIRECTORY), fcntl.LOCK_EX)
    asyncio.new_event_loop().run_until_complete(JobRunner(root).serve())
    # Do not wait for threads that are unpacking layers. The image store survives a kill at any moment.
    os._exit(0)


if __name__ == "__main__":
    main()
