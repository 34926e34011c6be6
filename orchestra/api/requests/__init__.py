"""The request handling that the APIs of a master (a control plane process) share, whatever their protocol.

A master serves a gRPC API, Kubernetes' REST API, and an API that is compatible with etcd's.

`rights.py` computes the permissions that a request needs, and `objects.py` has the limits of lists and
watches. `outbound/` makes the master's own calls to webhooks and aggregated API servers.

The masters elect a leader, and only the leader has a connection from each node. `forwarding.py` passes a call
on to the leader for three modules: `pod_streams.py` (logs, exec, attach and port forwarding), `usage.py` (the
resource usage of nodes and pods) and `insight.py` (the dashboard's data).
"""
