"""Access control in the gRPC API. Authentication and authorization are implemented in `orchestra.security`.

`rules.py` lists the permissions that each method needs. The other modules implement the gRPC services for
credentials and reviews.
"""
