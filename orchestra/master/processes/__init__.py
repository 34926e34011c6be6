"""Runs a master as several processes: one for the store, one for the control plane, and some for the API.

A master is a server that runs the cluster's store, API and control plane. "Control plane" here means only the
scheduler, the controllers and the connections of the nodes' agents.

The parent process keeps the store and the listening socket, and hands accepted connections to its children. A
child forwards its reads and writes of the store to the parent over a socket pair, called the link.
`master/splitting.py` loads this package only when it decides that the master needs several processes.

Start with `parent` and `child`; `link` has the protocol between them. See also docs/processes.md.
"""
