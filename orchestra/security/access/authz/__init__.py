"""Authorizes API requests. `authorizer.py` looks up each caller's RBAC roles and bindings in informer caches.

`node_restriction.py` confines a node to its own objects. The rules that need no cache are in
`orchestra.security.auth`.
"""
