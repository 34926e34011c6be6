"""Orchestra's own gRPC API, as a master (a control-plane server) serves it.

Start with `server.py`, which puts the services on one port. Most other modules implement one service of
`protos/orchestra/pb`: `objects.py` reads, watches and writes Kubernetes objects, and `agent_service.py` is
what the node agents call. The subpackage `security` has the permissions that each method needs, and the
services that manage credentials.

The services are thin adapters. The logic that they share with the REST API is in `orchestra.api.requests` and
in `ObjectStore`, which admits, validates and stores Kubernetes objects. A service's method may return an
already serialized protobuf message (`bytes`) in place of a message object.
"""
