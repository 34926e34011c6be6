"""Runs a master as several processes: one for the store, one for the control plane, and some for the API.

"Control plane" here means the scheduler, the controllers and the connections of the nodes' agents.

The parent process keeps the store and the listening socket, and hands accepted connections to its children.
Each child is assembled like a whole master, except that it forwards its reads and writes of the store to the
parent over a socket pair, called the link. `master/splitting.py` loads this package only when it decides that
the master needs several processes.

Start with `parent` and `child`; `link` has the protocol between them. See also docs/processes.md.
"""
