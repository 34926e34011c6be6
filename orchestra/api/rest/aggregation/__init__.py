"""Kubernetes' aggregation layer: the APIs that an APIService delegates to an extension API server.

Start with `services.py`, which finds the APIService of a request. `proxy.py` forwards the request,
`documents.py` fetches each server's discovery and OpenAPI documents, and `discovery.py` merges the servers'
resources into the discovery documents that a master returns under `/apis`.
"""
