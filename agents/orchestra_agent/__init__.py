"""The node agent that runs on each node, Orchestra's counterpart of the kubelet and kube-proxy.

It runs the node's pods, implements Services, and reports to a master (a control plane server). Restarts,
probes and stopping of pods work without a master. Start reading at `agent.py`.

This package must not import a master's code, such as the controllers or the API server, because the agent has
to stay small enough for a Raspberry Pi.
"""

import sys

# Importing `orchestra` installs an import hook that keeps the old names of renamed modules importable (see
# `orchestra.moved`). That is skipped under `python -S`, with which the agent starts the parent process of all
# containers. That process is in this package too, and must import nothing but the standard library.
if not sys.flags.no_site:
    import orchestra  # noqa: F401
