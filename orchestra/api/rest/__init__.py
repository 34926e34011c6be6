"""Kubernetes' REST API: a thin front end to the same objects and access control as Orchestra's own gRPC API.

Start with `server.py`, which takes a request from its path to its response. `master/routes.py` builds the API
from its routes.
"""
