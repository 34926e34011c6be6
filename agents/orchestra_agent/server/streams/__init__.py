"""Serves the streaming requests that a master relays to this node, such as logs, exec and port-forward.

Start with `dispatcher.py`, which opens a gRPC call to the master for each request.
"""
