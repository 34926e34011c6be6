"""Orchestra's own gRPC API, as a master serves it. Start at `server.py`.

The services are thin adapters. The logic that they share with the REST API is in `orchestra.api.requests` and
in `ObjectStore`. A service's method may return an already serialized protobuf message (`bytes`) in place of a
message object.
"""
