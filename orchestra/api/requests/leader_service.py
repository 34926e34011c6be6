"""gRPC methods that run on the leader, whichever master is called.

    class SitesService(LeaderService[AgentHub]):
        @on_leader
        async def Status(self, hub: AgentHub, request: StatusRequest) -> MeshStatus: ...

The decorated method has the name of its RPC, and is called as `Status(request, context)`. On the leader, its
body gets the result of `leading`. On a follower, the call is forwarded, and the body does not run. A caller
other than the gRPC server, such as the REST API, passes no context.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import aclosing
from functools import wraps
from typing import Any, Generic, TypeVar, cast

from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.forwarding import Forwarding

LeaderT = TypeVar("LeaderT")
ServiceT = TypeVar("ServiceT", bound="LeaderService[Any]")
RequestT = TypeVar("RequestT", bound=Message)
# A stream's single request, or its encoded requests.
InputT = TypeVar("InputT", bound=Message | AsyncIterator[bytes])
ResponseT = TypeVar("ResponseT")


class LeaderService(ABC, Generic[LeaderT]):
    """A gRPC service with methods that need a `LeaderT`, which only the leader has."""

    def __init__(self, descriptor: ServiceDescriptor, forwarding: Forwarding) -> None:
        self.descriptor = descriptor
        self.forwarding = forwarding

    @abstractmethod
    def leading(self) -> LeaderT | None:
        """Returns what the methods work with while this master leads, and otherwise None."""


def on_leader(
    body: Callable[[ServiceT, Any, RequestT], Awaitable[ResponseT]],
) -> Callable[[ServiceT, RequestT, Context | None], Coroutine[Any, Any, ResponseT]]:
    """Decorates a unary method. Its callers get the same message on every master."""

    @wraps(body)
    async def call(service: ServiceT, request: RequestT, context: Context | None) -> ResponseT:
        if (leader := service.leading()) is not None:
            return await body(service, leader, request)
        encoded = await service.forwarding.unary(service.descriptor, body.__name__, request, context)
        response_type = GetMessageClass(service.descriptor.methods_by_name[body.__name__].output_type)
        return cast(ResponseT, response_type.FromString(encoded))

    return call


def streams_on_leader(
    body: Callable[[ServiceT, Any, InputT], AsyncGenerator[ResponseT, None]],
) -> Callable[[ServiceT, InputT, Context | None], AsyncGenerator[ResponseT | bytes, None]]:
    """Decorates a method that streams its responses. A follower passes them on without decoding them."""

    @wraps(body)
    async def call(
        service: ServiceT, request: InputT, context: Context | None
    ) -> AsyncGenerator[ResponseT | bytes, None]:
        responses: AsyncGenerator[ResponseT | bytes, None]
        if (leader := service.leading()) is not None:
            responses = body(service, leader, request)
        else:
            responses = service.forwarding.stream(service.descriptor, body.__name__, request, context)
        async with aclosing(responses):
            async for response in responses:
                yield response

    return call
