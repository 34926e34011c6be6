"""The node agent, Orchestra's counterpart of the kubelet and kube-proxy.

Restarts, probes and stopping of pods work without a master. Start reading at `agent.py`.

This package must not import a master's code, because the agent has to stay small enough for a Raspberry Pi.
"""

import sys

# Importing `orchestra` makes imports of renamed modules work under their old names (see `orchestra.moved`).
# The spawner also runs this file, but may use only the standard library. It runs with `python -S`, which sets
# `no_site`.
if not sys.flags.no_site:
    import orchestra  # noqa: F401
