"""Stands in for the gRPC service SignIn, and imports its code (`sign_in.py`) at the first call.

`master/run.py` adds it to the server. A cluster without sign-in then does not load the OpenID Connect
package.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from google.protobuf.message import Message

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Context
from orchestra.security.access.filters.gate import Gate


class SignInLoader:
    """Has a handler for each method of the service. The arguments are those of `SignInService`."""

    def __init__(self, gate: Gate, addresses: Callable[[], Sequence[str]]) -> None:
        self._addresses = addresses
        self._gate = gate
        self._service: object = None

    def __getattr__(self, method: str) -> Callable[[Message, Context], Awaitable[Message]]:
        return partial(self._call, method)

    async def _call(self, method: str, request: Message, context: Context) -> Message:
        module = await import_in_thread("orchestra.api.grpc.security.sign_in")
        if self._service is None:
            self._service = module.SignInService(self._gate, self._addresses)
        response: Message = await getattr(self._service, method)(request)
        return response
