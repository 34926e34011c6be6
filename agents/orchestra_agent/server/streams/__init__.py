"""Serves the streaming requests that a master relays to this node, such as logs, exec and port-forward.

The node agent accepts no connections from masters (control-plane servers). So a master sends each request
over the connection that the agent keeps open to it. The agent responds by opening a new gRPC stream to that
master, which carries the data, such as the log lines. Start reading at `dispatcher.py`.
"""
