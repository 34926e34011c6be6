"""Serves the API requests that involve nodes.

`relays` connects a client to an agent for logs, exec and port forwarding. `usage` asks agents for their pods'
resource usage and sockets. `service_use` keeps a scaled-to-zero workload awake while a client is connected.
"""
