"""Serves the API requests that involve nodes.

`relays` connects a client to an agent (a node's daemon, like the kubelet) for logs, exec and port forwarding.
`usage` asks agents for their pods' CPU and memory usage, and for the sockets on which the pods listen.
Orchestra can scale an idle workload to zero replicas, and `service_use` prevents that while a client is
connected to the workload's Service.
"""
