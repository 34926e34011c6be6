"""The node agent that runs on each node, Orchestra's counterpart of the kubelet and kube-proxy.

It runs the node's pods, implements Services, and reports to a master (a control plane server). Restarts,
probes and stopping of pods work without a master. Start reading at `agent.py`.

This package must not import a master's code, such as the controllers or the API server, because the agent has
to stay small enough for a Raspberry Pi.
"""

import sys

# Importing `orchestra` makes imports of renamed modules work under their old names (see `orchestra.moved`).
# The spawner, the helper process that starts containers, also runs this file, but may use only the standard
# library. The spawner runs with `python -S`, which sets `no_site`.
if not sys.flags.no_site:
    import orchestra  # noqa: F401
