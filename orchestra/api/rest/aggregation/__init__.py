"""Kubernetes' aggregation layer: the APIs that an APIService delegates to an extension API server.

Start with `services.py`, which finds the APIService of a request.
"""
