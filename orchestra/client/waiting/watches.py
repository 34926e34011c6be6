"""Watches an object, or all objects of a kind, until a condition holds."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from typing import TYPE_CHECKING

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import DeadlineExceeded, Expired, NotFound, Unavailable
from orchestra.base.log import get_logger
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of

if TYPE_CHECKING:
    from orchestra.client.client import Client

log = get_logger("up")


async def object_changes(
    client: "Client", kind: Kind[ObjectT], namespace: str, name: str
) -> AsyncIterator[ObjectT | None]:
    """Yields the object as it is now and after each change, without end. None means that it is absent."""
    namespace = namespace if kind.namespaced else ""
    while True:
        answer = await client.list(kind, namespace, fields=f"metadata.name={name}")
        yield next(iter(answer.items), None)
        try:
            watch = client.watch(kind, namespace, fields=f"metadata.name={name}", revision=answer.revision)
            async with watch:
                async for event in watch:
                    # Only a bookmark has no object.
                    if event.obj is not None:
                        yield None if event.type == "DELETED" else event.obj
        except Expired:
            # The revision is too old to watch from (410 Gone), so list again.
            continue


async def watch_object_until(
    client: "Client", kind: Kind[ObjectT], namespace: str, name: str, holds: Callable[[ObjectT | None], bool]
) -> ObjectT | None:
    """Waits until `holds` is true for the object, and returns it."""
    async for obj in object_changes(client, kind, namespace, name):
        if holds(obj):
            return obj
    raise NotFound(f'{kind.resource} "{name}" can no longer be watched', kind=kind.resource, name=name)


async def wait_until_deleted(client: "Client", obj: ApiObject) -> None:
    """Waits until the object is gone, or has been replaced by one of the same name with another uid."""
    kind = kind_of(obj)
    uid = obj.metadata.uid
    try:
        await watch_object_until(
            client,
            kind,
            obj.metadata.namespace,
            obj.metadata.name,
            lambda found: found is None or bool(uid and found.metadata.uid != uid),
        )
    except NotFound:
        # A custom kind is no longer served once its CRD is deleted, and that happens only after all its
        # objects are gone.
        if kind.is_built_in:
            raise


async def watch_objects_until(
    client: "Client",
    kind: Kind[ObjectT],
    namespace: str,
    enough: Callable[[Mapping[str, ObjectT]], bool],
    seconds: float | None,
    *,
    labels: str = "",
    fields: str = "",
) -> None:
    """Watches a kind until `enough(objects)` is true. The keys of `objects` are "namespace/name".

    It restarts the watch if the API server becomes unavailable, and raises TimeoutError after `seconds`.
    """
    backoff = Backoff(initial_ms=20, limit_ms=500)
    async with asyncio.timeout(seconds):
        while True:
            objects: dict[str, ObjectT] = {}
            try:
                async for event in client.watch(
                    kind, namespace, labels=labels, fields=fields, bookmarks=True
                ):
                    if event.obj is None:
                        # The client yields a bookmark after the existing objects, and after each later batch
                        # of events. `objects` is then a consistent snapshot.
                        if enough(objects):
                            return
                        continue
                    key = f"{event.obj.metadata.namespace}/{event.obj.metadata.name}"
                    if event.type == "DELETED":
                        objects.pop(key, None)
                    else:
                        objects[key] = event.obj
            except (Unavailable, DeadlineExceeded, Expired) as error:
                log.debug("restarting a watch", kind=kind.kind, error=error)
            await asyncio.sleep(backoff.next_ms() / 1000)
