"""Kubernetes' REST API: a thin front end to the same object store and access control as the gRPC API.

Start with `server.py`, which takes a request from its path to its response. `routes.py` is the routing table,
`calls.py` is what a handler sees of a request, and `assembly.py` puts all parts together. `reading.py`,
`writing.py` and `watching.py` have the handlers for stored objects.
"""
