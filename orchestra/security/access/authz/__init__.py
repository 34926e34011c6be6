"""Authorization from cached objects. `authorizer.py` looks up the RBAC roles and bindings of each caller.

`node_restriction.py` confines a node to its own objects. The rules that need no cache are in
`orchestra.security.auth`.
"""
