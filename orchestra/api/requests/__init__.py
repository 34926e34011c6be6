"""The request handling that a master's gRPC, REST and etcd APIs share, independent of the protocol.

`rights.py` computes the permissions that a request needs, and `objects.py` has the limits of lists and
watches. `forwarding.py` forwards calls to the leading master, which `pod_streams.py`, `usage.py` and
`insight.py` use. `outbound/` makes the master's own calls to webhooks and aggregated API servers.
"""
