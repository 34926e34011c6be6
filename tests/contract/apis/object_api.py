"""The interface of each API under test: the ObjectStore itself, or gRPC or REST in front of it.

The tests of this folder are one contract that holds for every API. To add an API, write an adapter like
store_api.py and name it in conftest.py.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Any, Protocol

from orchestra.client.types import ObjectList, Outcome, PatchType, Propagation, WatchEvent
from orchestra.objects.kinds import Kind
from orchestra.pb import autoscaling


class ObjectApi(Protocol):
    """The verbs that every API has. They mean what `Client`'s methods mean, and raise the same errors.

    An API may return objects that it shares with others, so a test copies an object before it changes it.
    """

    async def get(self, kind: Kind, namespace: str, name: str) -> Any: ...

    async def list(
        self,
        kind: Kind,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        limit: int = 0,
        continue_: str = "",
    ) -> ObjectList: ...

    def watch(
        self,
        kind: Kind,
        namespace: str = "",
        *,
        labels: str = "",
        fields: str = "",
        revision: int | None = None,
        bookmarks: bool = False,
    ) -> AbstractAsyncContextManager[AsyncIterator[WatchEvent]]: ...

    async def create(self, obj: Any, *, dry_run: bool = False) -> Any: ...

    async def update(self, obj: Any, *, subresource: str = "", dry_run: bool = False) -> Any: ...

    async def patch(
        self, kind: Kind, namespace: str, name: str, patch: bytes, type: PatchType, *, dry_run: bool = False
    ) -> Any: ...

    async def apply(self, obj: Any, *, dry_run: bool = False) -> tuple[Any, Outcome]: ...

    async def delete(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        *,
        propagation: Propagation = "Background",
        uid: str | None = None,
        dry_run: bool = False,
    ) -> tuple[Any, bool]: ...

    async def delete_collection(self, kind: Kind, namespace: str = "", *, labels: str = "") -> int: ...

    async def get_scale(self, kind: Kind, namespace: str, name: str) -> autoscaling.Scale: ...

    async def update_scale(
        self,
        kind: Kind,
        scale: autoscaling.Scale,
        *,
        current_replicas: int | None = None,
        dry_run: bool = False,
    ) -> autoscaling.Scale: ...
