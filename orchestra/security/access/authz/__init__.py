"""Authorization from cached objects: `authorizer.py` looks up roles and bindings for the Gate.

`node_restriction.py` confines a node to its own objects. The rules that need no cache are in
`orchestra.security.auth`.
"""
