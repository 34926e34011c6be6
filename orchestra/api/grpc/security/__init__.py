"""Access control in the gRPC API. Authentication and authorization are implemented in `orchestra.security`.

`rules.py` lists the permissions that each method needs. The other modules implement one gRPC service each:
`identity.py` issues nodes' certificates and ServiceAccount tokens, `reviews.py` is the counterpart of
SubjectAccessReview and TokenReview, and `administration.py` manages users, the tokens with which machines
join the cluster, and the cluster's signing and encryption keys.
"""
