"""Serves the API requests that involve nodes.

`relays` connects a client to an agent (a node's daemon, like the kubelet) for logs, exec and port forwarding.
`usage` asks agents for their pods' CPU and memory usage, and for the sockets on which the pods listen.
Unlike Kubernetes, Orchestra can scale an idle workload to zero replicas. `service_use` serves an API stream
that a client holds open to keep the pods behind a Service running.
"""
