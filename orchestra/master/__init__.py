"""A whole master: opens the store, serves the APIs, and runs the control plane while it leads.

This package puts the components together, and starts and stops them in the right order. A component's logic
belongs in its own package, where tests run it without a process. Settings come from the caller, such as the
command line.

Start with `run`. It opens a store `backend` (`embedded_backend` or `etcd_backend`) and assembles the API
server. `splitting` then decides where the `control_plane` (scheduler, controllers and agents' sessions) runs:
either in the same process, for which it loads `leader/`, or in a child process, for which it loads
`processes/`.
"""
