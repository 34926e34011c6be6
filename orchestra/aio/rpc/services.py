"""Builds a gRPC service's server methods and its client stub from its protobuf descriptor.

The code that grpcio-tools would generate needs grpcio. This module also works with Orchestra's own gRPC
implementation.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeVar

from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.contract import Call, Channel, Context, Metadata, Method

F = TypeVar("F", bound=Callable[..., Any])


def with_encoded_requests(method: F) -> F:
    """Decorates a service method that receives its requests as `bytes`, for instance to forward them."""
    method.__dict__["takes_encoded"] = True
    return method


def takes_encoded(method: object) -> bool:
    return getattr(method, "takes_encoded", False)


def path_of(method: MethodDescriptor) -> str:
    """Returns the HTTP path of a method: "/package.Service/Method"."""
    return f"/{method.containing_service.full_name}/{method.name}"


def method_of(
    method: MethodDescriptor,
    handler: Callable[[Any, Context], Awaitable[Any]],
    *,
    takes_encoded: bool = False,
) -> Method:
    return Method(
        path_of(method),
        handler,
        decode=None if takes_encoded else GetMessageClass(method.input_type).FromString,
        encode=GetMessageClass(method.output_type).SerializeToString,
        streams_requests=method.client_streaming,
        streams_responses=method.server_streaming,
    )


class _Stub:
    def __init__(
        self, channel: Channel, service: ServiceDescriptor, metadata: Callable[[], Metadata] | None
    ) -> None:
        self._metadata = metadata
        self._channel = channel
        self._service = service

    def __getattr__(self, name: str) -> Callable[..., Call]:
        """Creates the callable for a method on first use, and caches it as an attribute."""
        method = self._service.methods_by_name.get(name)
        if method is None:
            raise AttributeError(f"{self._service.full_name} has no method {name}")
        channel = self._channel
        make_callable = {
            (False, False): channel.unary_unary,
            (False, True): channel.unary_stream,
            (True, False): channel.stream_unary,
            (True, True): channel.stream_stream,
        }[method.client_streaming, method.server_streaming]
        call = make_callable(
            path_of(method),
            GetMessageClass(method.input_type).SerializeToString,
            GetMessageClass(method.output_type).FromString,
        )
        if self._metadata is not None:
            call = partial(_with_metadata, call, self._metadata)
        self.__dict__[name] = call
        return call


def _with_metadata(
    call: Callable[..., Call],
    extra_metadata: Callable[[], Metadata],
    *request: Any,
    metadata: Metadata | None = None,
    **options: Any,
) -> Call:
    return call(*request, metadata=(*(metadata or ()), *extra_metadata()), **options)


def channel_of(client_stub: Any) -> Channel:
    """Returns the channel of a stub that `stub()` has created."""
    channel: Channel = client_stub._channel
    return channel


def stub(channel: Channel, service: ServiceDescriptor, metadata: Callable[[], Metadata] | None = None) -> Any:
    """Returns a client stub for a service. Use it as `await stub(channel, service).Get(request, timeout=1)`.

    For type checking, annotate the result with the class `<Service>AsyncStub` from the service's generated
    .pyi file. `metadata` is called for each call, and returns additional gRPC metadata to send with it.
    """
    return _Stub(channel, service, metadata)
