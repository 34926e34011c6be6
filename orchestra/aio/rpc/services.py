"""The two ends of a service, made from its descriptor: what a server offers, and a stub to call it."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeVar

from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.contract import Call, Channel, Context, Metadata, Method

F = TypeVar("F", bound=Callable[..., Any])


def encoded(method: F) -> F:
    """Marks a service method that takes encoded requests, for instance to forward them."""
    method.__dict__["takes_encoded"] = True
    return method


def takes_encoded(method: object) -> bool:
    """Whether a service method takes encoded requests."""
    return getattr(method, "takes_encoded", False)


def path_of(method: MethodDescriptor) -> str:
    """The path with which a method is called."""
    return f"/{method.containing_service.full_name}/{method.name}"


def method_of(
    method: MethodDescriptor, behave: Callable[[Any, Context], Awaitable[Any]], *, takes_encoded: bool = False
) -> Method:
    """A method for an engine's server. behave: see contract.Method."""
    return Method(
        path_of(method),
        behave,
        None if takes_encoded else GetMessageClass(method.input_type).FromString,
        GetMessageClass(method.output_type).SerializeToString,
        method.client_streaming,
        method.server_streaming,
    )


class _Stub:
    def __init__(
        self, channel: Channel, service: ServiceDescriptor, metadata: Callable[[], Metadata] | None
    ) -> None:
        self._metadata = metadata
        self._channel = channel
        self._service = service

    def __getattr__(self, name: str) -> Callable[..., Call]:
        """Makes the callable of a method at its first call."""
        method = self._service.methods_by_name.get(name)
        if method is None:
            raise AttributeError(f"{self._service.full_name} has no method {name}")
        channel = self._channel
        make = {
            (False, False): channel.unary_unary,
            (False, True): channel.unary_stream,
            (True, False): channel.stream_unary,
            (True, True): channel.stream_stream,
        }[method.client_streaming, method.server_streaming]
        call = make(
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
    more: Callable[[], Metadata],
    *request: Any,
    metadata: Metadata | None = None,
    **options: Any,
) -> Call:
    return call(*request, metadata=(*(metadata or ()), *more()), **options)


def channel_of(caller: Any) -> Channel:
    """The channel that a `stub` calls on."""
    channel: Channel = caller._channel
    return channel


def stub(channel: Channel, service: ServiceDescriptor, metadata: Callable[[], Metadata] | None = None) -> Any:
    """Calls a service's methods, its attributes: `await stub(channel, service).Get(request, timeout=1)`.

    Annotate the variable with the generated type, such as ObjectsAsyncStub, which only type checkers import.
    metadata: returns what to send with each call.
    """
    return _Stub(channel, service, metadata)
