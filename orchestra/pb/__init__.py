"""The protobuf messages of all API objects and gRPC services. This package has no logic.

scripts/setup generates the `*_pb2` modules from the definitions under protos/. The other modules re-export
their messages by Kubernetes API group: `from orchestra.pb import core, meta, apps`.
"""
