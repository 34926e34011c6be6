"""Serves the streaming requests that a master relays to this node, such as logs, exec and port-forward.

The agent accepts no connections from masters. So each request comes over the session, and the agent opens a
new gRPC stream to that master for the data. Start reading at `dispatcher.py`.
"""
