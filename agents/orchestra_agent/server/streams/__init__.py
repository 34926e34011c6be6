"""Serves the streaming requests that a master relays to this node, such as logs, exec and port-forward.

A master (a control-plane server) sends each request over the connection that the node agent keeps open to it.
Start with `dispatcher.py`, which then opens a gRPC call to the master to carry that request's data.
"""
