"""The kinds that a cluster serves, a part of Client."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, cast

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import BadRequest, NotFound, NotSupported
from orchestra.client.connection import Connection, Endpoint, Req, Res
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ObjectOrAnyT
from orchestra.pb import api_v1_pb2 as api

if TYPE_CHECKING:
    from grpc.aio import UnaryUnaryMultiCallable

    from orchestra.pb import apiextensions

# How long a write waits for the definition that this client has just written.
DEFINITION_SECONDS: Final = 30.0
OLD_MASTER: Final = "the master is too old to serve custom kinds: upgrade the masters"
# What a master of 0.4.0 says to a request that names its kind in a way that it does not know.
_NOT_UNDERSTOOD: Final = ("the request names no kind", "the request has no object")


class KindCalls:
    """Tells which kinds are served, and carries the calls about objects."""

    _connection: Connection
    # The names of the definitions that this client has written and not seen served, by apiVersion and kind.
    _definitions: dict[tuple[str, str], str]

    async def kinds(self, *, only_custom: bool = False, timeout: float | None = None) -> list[api.ServedKind]:
        """Every served version of every kind, with its names, its scope and its columns.

        Raises: NotSupported for a master that serves no custom kinds.
        """
        return await self._kinds(api.KindsRequest(only_custom=only_custom), timeout)

    async def kind(
        self, name: str, *, with_schema: bool = False, timeout: float | None = None
    ) -> api.ServedKind:
        """The kind and version that a name stands for, such as "widgets" or "Widget.v1.example.com".

        with_schema: also returns the schema of a custom kind, as JSON. Raises: NotFound, NotSupported.
        """
        return (await self._kinds(api.KindsRequest(resource=name, with_schema=with_schema), timeout))[0]

    async def _kinds(self, request: api.KindsRequest, timeout: float | None) -> list[api.ServedKind]:
        try:
            answer = await self._connection.unary(
                lambda endpoint: endpoint.objects.Kinds, request, write=False, timeout=timeout
            )
        except NotSupported:
            raise NotSupported(OLD_MASTER) from None
        return list(answer.kinds)

    async def _call(
        self,
        method: Callable[[Endpoint], "UnaryUnaryMultiCallable[Req, Res]"],
        request: Req,
        *,
        write: bool,
        timeout: float | None,
    ) -> Res:
        try:
            return await self._connection.unary(method, request, write=write, timeout=timeout)
        except BadRequest as error:
            raise explained(error) from None

    def _note(self, written: ObjectOrAnyT, dry_run: bool) -> ObjectOrAnyT:
        """Remembers a definition that this client has written. Returns its argument."""
        if type(written).__name__ == CUSTOM_RESOURCE_DEFINITION.kind and not dry_run:
            # `isinstance` would load the class at every write.
            spec = cast("apiextensions.CustomResourceDefinition", written).spec
            for version in spec.versions:
                if version.served:
                    self._definitions[f"{spec.group}/{version.name}", spec.names.kind] = written.metadata.name
        return written

    async def _await_definition(self, api_version: str, kind: str) -> None:
        """Waits until a kind is served, if this client has just written its definition.

        So a definition and its objects can be written one after the other.
        Raises: NotFound if the definition's names are taken, or after DEFINITION_SECONDS.
        """
        name = self._definitions.get((api_version, kind))
        if name is None:
            return
        group, _, version = api_version.partition("/")
        backoff = Backoff(10, 500)
        now = asyncio.get_running_loop().time
        deadline = now() + DEFINITION_SECONDS
        why = ""
        while not why:
            try:
                # The master catches up with the definitions before it answers.
                await self.kind(f"{kind}.{version}.{group}")
                break
            except NotFound:
                is_late = now() > deadline
                why = (
                    f"it is not served after {DEFINITION_SECONDS:g} s"
                    if is_late
                    else await self._obstacle(name)
                )
                await asyncio.sleep(backoff.next_ms() / 1000)
        self._definitions.pop((api_version, kind), None)
        if why:
            raise NotFound(f'the definition "{name}" is not established: {why}', kind=name)

    async def _obstacle(self, name: str) -> str:
        """Why a definition is not going to be served; "" if nothing says so."""
        request = api.GetRequest(kind=api.CUSTOM_RESOURCE_DEFINITION, name=name)
        found = await self._call(lambda endpoint: endpoint.objects.Get, request, write=False, timeout=None)
        conditions = found.custom_resource_definition.status.conditions
        return next((c.message for c in conditions if (c.type, c.status) == ("NamesAccepted", "False")), "")


def explained(error: Exception) -> Exception:
    """The error, or a clear one if it is an old master's answer to a request about a custom kind."""
    if isinstance(error, BadRequest) and error.message.startswith(_NOT_UNDERSTOOD):
        return NotFound(f"the server doesn't have this resource type: {OLD_MASTER}")
    return error
