"""Orchestra's own gRPC API, as a master serves it.

`server.py` puts the services on one port. Most other modules implement one service of `protos/orchestra/pb`.
The subpackage `security` has the permissions that each method needs, and the services that manage
credentials.

The services are thin adapters. The logic that they share with the REST API is in `orchestra.api.requests` and
in `ObjectStore`. A service's method may return an already serialized protobuf message (`bytes`) in place of a
message object.
"""
