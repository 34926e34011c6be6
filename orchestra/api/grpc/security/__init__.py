"""Access control in the gRPC API. The mechanisms themselves are in `orchestra.security`.

`rules.py` lists the permissions that each method needs. The other modules implement one gRPC service each:
`identity.py` issues nodes' certificates and ServiceAccount tokens, `reviews.py` answers questions about
permissions, and `administration.py` manages users, join tokens and the cluster's keys.
"""
