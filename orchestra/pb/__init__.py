"""The protobuf messages of all API objects and gRPC services. This package has no logic.

scripts/setup generates the `*_pb2` modules from the definitions under protos/. The other modules re-export
their messages by Kubernetes API group: `from orchestra.pb import core, meta, apps`.
"""

from google.protobuf.message import DecodeError

# What parsing a damaged message raises. 32-bit and musl systems have only protobuf's pure-Python
# implementation, which does not wrap the error of a string that is not UTF-8.
PARSE_ERRORS = (DecodeError, UnicodeDecodeError)
