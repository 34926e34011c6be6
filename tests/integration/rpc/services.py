"""Services for tests, without a .proto file: every message is a StringValue."""

from google.protobuf import descriptor_pool
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.wrappers_pb2 import StringValue


def service(
    name: str, *, unary: str = "", download: str = "", upload: str = "", both: str = ""
) -> ServiceDescriptor:
    """A service with at most one method of each kind."""
    package, _, short = name.rpartition(".")
    file = FileDescriptorProto(
        name=f"{name}.proto", package=package, dependency=[StringValue.DESCRIPTOR.file.name]
    )
    made = file.service.add(name=short)
    kinds = {unary: (False, False), download: (False, True), upload: (True, False), both: (True, True)}
    for method, (requests, responses) in kinds.items():
        if method:
            made.method.add(
                name=method,
                input_type=f".{StringValue.DESCRIPTOR.full_name}",
                output_type=f".{StringValue.DESCRIPTOR.full_name}",
                client_streaming=requests,
                server_streaming=responses,
            )
    pool = descriptor_pool.Default()
    pool.AddSerializedFile(file.SerializeToString())
    return pool.FindServiceByName(name)
