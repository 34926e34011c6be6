"""Authorizes API requests. `authorizer.py` looks up each caller's RBAC roles and bindings in informer caches.

`node_restriction.py` confines a node to its own objects, like Kubernetes' NodeRestriction admission plugin.
The code that matches a request against an RBAC rule is in `orchestra.security.auth`.
"""
