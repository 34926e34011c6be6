"""A master's gRPC services: Objects, Logs, Streams, Metrics, Cluster, Agents, and those of `security`.

Thin adapters: they turn requests into calls of the ObjectStore and its changes into streams, within bounds.
`agents` holds the sessions of the nodes' agents.
"""
