"""The methods of `Client` for API discovery, and the helpers that its calls need for custom resources."""

import asyncio
from typing import TYPE_CHECKING, Final, cast

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import NotFound
from orchestra.client.connection import Connection
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ObjectOrAnyT
from orchestra.pb import api_v1_pb2 as api

if TYPE_CHECKING:
    from orchestra.pb import apiextensions

# How long the write of a custom resource waits until the CRD that this client has just written is served.
DEFINITION_SECONDS: Final = 30.0


class KindCalls:
    """A base class of Client, with discovery and the helpers for calls about objects."""

    _connection: Connection
    # The CRDs that this client has written and not yet seen served: (apiVersion, kind) -> the CRD's name.
    _definitions: dict[tuple[str, str], str]

    async def kinds(self, *, only_custom: bool = False, timeout: float | None = None) -> list[api.ServedKind]:
        """Returns every served version of every kind, with its names, its scope and its printer columns."""
        return await self._kinds(api.KindsRequest(only_custom=only_custom), timeout)

    async def kind(
        self, name: str, *, with_schema: bool = False, timeout: float | None = None
    ) -> api.ServedKind:
        """Returns the kind and version that a name stands for, such as "widgets" or "Widget.v1.example.com".

        with_schema: also returns the schema of a custom kind, as JSON. Raises: NotFound.
        """
        return (await self._kinds(api.KindsRequest(resource=name, with_schema=with_schema), timeout))[0]

    async def _kinds(self, request: api.KindsRequest, timeout: float | None) -> list[api.ServedKind]:
        answer = await self._connection.unary(
            lambda endpoint: endpoint.objects.Kinds, request, write=False, timeout=timeout
        )
        return list(answer.kinds)

    def _remember_if_definition(self, written: ObjectOrAnyT, dry_run: bool) -> ObjectOrAnyT:
        """Remembers the written object if it is a CRD, for `_await_definition`. Returns that object."""
        # Comparing names, unlike `isinstance`, avoids importing the CRD's protobuf module for every write.
        if type(written).__name__ == CUSTOM_RESOURCE_DEFINITION.kind and not dry_run:
            spec = cast("apiextensions.CustomResourceDefinition", written).spec
            for version in spec.versions:
                if version.served:
                    self._definitions[f"{spec.group}/{version.name}", spec.names.kind] = written.metadata.name
        return written

    async def _await_definition(self, api_version: str, kind: str) -> None:
        """Waits until a kind is served, if this client has just written its definition.

        This lets a caller write a CRD and its objects one after the other.
        Raises: NotFound if the CRD's names conflict with those of another, or after DEFINITION_SECONDS.
        """
        name = self._definitions.get((api_version, kind))
        if name is None:
            return
        group, _, version = api_version.partition("/")
        backoff = Backoff(initial_ms=10, limit_ms=500)
        now = asyncio.get_running_loop().time
        deadline = now() + DEFINITION_SECONDS
        problem = ""
        while not problem:
            try:
                # This raises NotFound as long as the kind is not served.
                await self.kind(f"{kind}.{version}.{group}")
                break
            except NotFound:
                if now() > deadline:
                    problem = f"it is not served after {DEFINITION_SECONDS:g} s"
                else:
                    problem = await self._naming_conflict(name)
                await asyncio.sleep(backoff.next_ms() / 1000)
        self._definitions.pop((api_version, kind), None)
        if problem:
            # Despite its name, `kind` takes the missing resource as PLURAL.GROUP, which is the CRD's name.
            raise NotFound(f'the definition "{name}" is not established: {problem}', kind=name)

    async def _naming_conflict(self, name: str) -> str:
        """Returns the message of a CRD's condition NamesAccepted if that is False, and otherwise ""."""
        request = api.GetRequest(kind=api.CUSTOM_RESOURCE_DEFINITION, name=name)
        found = await self._connection.unary(
            lambda endpoint: endpoint.objects.Get, request, write=False, timeout=None
        )
        conditions = found.custom_resource_definition.status.conditions
        return next((c.message for c in conditions if (c.type, c.status) == ("NamesAccepted", "False")), "")
