"""A whole master: opens the store, serves the APIs, and runs the control plane while it leads.

"Control plane" here means what only the leader runs: the scheduler, the controllers and the hub.

This package puts the components together, and starts and stops them in the right order. A component's logic
belongs in its own package, where tests run it without a process. Settings come from the caller, such as the
command line. Start reading at `run.py`.
"""
