"""A whole master: opens the store, serves the APIs, and runs the control plane while it leads.

A master is Orchestra's server process. All masters of a cluster serve the APIs, and they elect one leader.
"Control plane" here means what only the leader runs: the scheduler, the controllers and the connections to
the nodes.

This package puts the components together, and starts and stops them in the right order. A component's logic
belongs in its own package, where tests run it without a process. Settings come from the caller, such as the
command line.

Start with `run.py`. It opens the store (`embedded_backend.py` for the one that the masters replicate among
themselves, or `etcd_backend.py`) and assembles the API server. The package `leader` runs the control plane.
"""
