"""Serves the API requests that involve nodes.

`relays` connects a client to an agent for logs, exec and port forwarding. `usage` asks agents for their pods'
resource usage and sockets. `service_use` keeps a workload that can scale to zero running while a client is
connected to it.
"""
