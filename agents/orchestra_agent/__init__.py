"""The agent of a node: runs pods as local processes, proxies node ports, and reports to the master.

Must not import the store, controllers or the API server: it has to stay small enough for a Raspberry Pi.
Restarts, probes and stopping work without a master.
"""

import sys

# Importing `orchestra` installs the hook that finds modules by their released paths (see `orchestra.moved`).
# The spawner runs with -S, and must import nothing but the standard library.
if not sys.flags.no_site:
    import orchestra  # noqa: F401
