"""Low-level helpers for the agent's networking: network namespaces and sockets."""
