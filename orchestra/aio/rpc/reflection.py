"""gRPC's reflection service, v1 and v1alpha, with which tools such as grpcurl discover services and messages.

Source: https://github.com/grpc/grpc/blob/master/doc/server-reflection.md
"""

from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from typing import Any, Final

from google.protobuf import descriptor_pool
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha import reflection_pb2 as pb

from orchestra.aio.rpc.contract import Code, Context
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.base.errors import BadRequest
from orchestra.pb import PARSE_ERRORS


def _build_v1_pool() -> descriptor_pool.DescriptorPool:
    """Derives a descriptor pool for v1 from v1alpha, which differs only in its package name."""
    pool = descriptor_pool.DescriptorPool()
    file = _proto(pb.DESCRIPTOR)
    file.name = file.name.replace("v1alpha", "v1")
    file.package = file.package.replace("v1alpha", "v1")
    file.options.java_package = file.options.java_package.replace("v1alpha", "v1")
    file.options.go_package = file.options.go_package.replace("v1alpha", "v1")
    for message in file.message_type:
        for field in message.field:
            if field.type_name:
                field.type_name = field.type_name.replace("v1alpha", "v1")
    for method in file.service[0].method:
        method.input_type = method.input_type.replace("v1alpha", "v1")
        method.output_type = method.output_type.replace("v1alpha", "v1")
    pool.Add(file)
    return pool


def _proto(file: Any) -> FileDescriptorProto:
    proto = FileDescriptorProto()
    file.CopyToProto(proto)
    return proto


_V1_POOL: Final = _build_v1_pool()
_POOLS: Final = (descriptor_pool.Default(), _V1_POOL)
SERVICES: Final[tuple[Any, ...]] = (
    pb.DESCRIPTOR.services_by_name["ServerReflection"],
    _V1_POOL.FindServiceByName("grpc.reflection.v1.ServerReflection"),
)


class ReflectionService:
    """Implements both versions of the service. `names` are the full names of the services that it lists."""

    def __init__(self, names: Sequence[str]) -> None:
        self._names = sorted(names)

    # v1 is encoded like v1alpha, whose classes decode both.
    @with_encoded_requests
    async def ServerReflectionInfo(
        self, requests: AsyncIterator[bytes], context: Context
    ) -> AsyncGenerator[bytes, None]:
        async for data in requests:
            try:
                request = pb.ServerReflectionRequest.FromString(data)
            except PARSE_ERRORS:
                raise BadRequest("the message is not a ServerReflectionRequest") from None
            yield self._answer(request).SerializeToString()

    def _answer(self, request: pb.ServerReflectionRequest) -> pb.ServerReflectionResponse:
        response = pb.ServerReflectionResponse(valid_host=request.host, original_request=request)
        which = request.WhichOneof("message_request")
        if which == "list_services":
            response.list_services_response.service.extend(
                pb.ServiceResponse(name=name) for name in self._names
            )
            return response
        for pool in _POOLS:
            try:
                _fill(response, pool, request, which)
            except KeyError:
                continue
            return response
        response.error_response.error_code = Code.NOT_FOUND.value
        response.error_response.error_message = "not found"
        return response


def _fill(
    response: pb.ServerReflectionResponse, pool: Any, request: pb.ServerReflectionRequest, which: str
) -> None:
    """Answers one reflection request from a descriptor pool. Raises: KeyError if the pool lacks the item."""
    if which == "all_extension_numbers_of_type":
        message = pool.FindMessageTypeByName(request.all_extension_numbers_of_type)
        numbers = response.all_extension_numbers_response
        numbers.base_type_name = message.full_name
        numbers.extension_number.extend(sorted(each.number for each in pool.FindAllExtensions(message)))
        return
    if which == "file_by_filename":
        file = pool.FindFileByName(request.file_by_filename)
    elif which == "file_containing_symbol":
        file = pool.FindFileContainingSymbol(request.file_containing_symbol)
    elif which == "file_containing_extension":
        asked = request.file_containing_extension
        message = pool.FindMessageTypeByName(asked.containing_type)
        file = pool.FindExtensionByNumber(message, asked.extension_number).file
    else:
        raise KeyError(which)
    files = response.file_descriptor_response.file_descriptor_proto
    files.extend(_proto(each).SerializeToString() for each in _with_dependencies(file))


def _with_dependencies(file: FileDescriptor) -> Iterable[FileDescriptor]:
    found: dict[str, FileDescriptor] = {}
    left = [file]
    while left:
        each = left.pop()
        if each.name not in found:
            found[each.name] = each
            left += each.dependencies
    return found.values()
