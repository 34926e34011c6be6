"""Kubernetes' REST API: a thin front end to the same objects and access control as Orchestra's own gRPC API.

Start with `server.py`, which takes a request from its path to its response. `routes.py` is the routing table,
`calls.py` has the request object that handlers receive, and `master/routes.py` builds the API from its
routes. `reading.py`, `writing.py` and `watching.py` have the handlers for stored objects.
"""
