"""Authorizes API requests. `authorizer.py` looks up each caller's RBAC roles and bindings in informer caches.

`node_restriction.py` confines a node to its own objects. The pure functions of access control, such as
matching a request against an RBAC rule, are in `orchestra.security.auth`.
"""
