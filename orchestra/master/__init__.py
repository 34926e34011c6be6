"""A whole master: opens the store, serves the APIs, and runs the control plane while it leads.

A master is a control plane server. The masters of a cluster elect one of them to lead.

This package puts the components together, and starts and stops them in the right order. A component's logic
belongs in its own package, where tests run it without a process. Settings come from the caller, such as the
command line.

Start with `run`. It opens a store `backend` (`embedded_backend`, which the masters replicate among
themselves, or `etcd_backend`) and assembles the API server. `splitting` then decides where the
`control_plane` (the scheduler, the controllers and the connections of the nodes' agents) runs: either in the
same process, for which it loads `leader/`, or in a child process, for which it loads `processes/`.
"""
