"""Serves the API requests that involve nodes.

`relays` connects a client to an agent for logs, exec and port forwarding. `usage` asks agents for their pods'
CPU and memory usage, and for the sockets on which the pods listen. `service_use` serves an API stream that a
client holds open to keep the pods behind a Service from being scaled to zero.
"""
