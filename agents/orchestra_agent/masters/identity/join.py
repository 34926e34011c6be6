"""Entry point of the subprocess that generates a node's key and requests its certificate from a master.

It reads `JoinArguments` as JSON from standard input, prints the reason if it fails, and exits with a
`JoinExitCode`.

Joining runs in a separate process for two reasons:

- The agent does not have to load the `cryptography` library, which takes megabytes.
- A master requires no credentials from a local process that runs as root or as the master's Unix user, so a
  node on a master's machine can join without any. This process can use that privilege. The agent has opted
  out of it (see `tag_as_relay`), or else the user of a `kubectl port-forward` through the agent would get it.
"""

import atexit
import gc
import sys

if __name__ == "__main__":
    # The node waits for this process, whose searches for cyclic garbage, also at exit, would gain nothing.
    gc.disable()
    atexit.register(gc.freeze)
    from orchestra_agent.masters.identity.join_request import main

    sys.exit(main())
