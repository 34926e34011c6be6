"""The API that a master's own controllers use: the ObjectStore, called directly."""

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

from orchestra.apiserver import ObjectStore, ObjectWatch
from orchestra.client.types import ObjectList, WatchEvent
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import meta
from tests.contract.apis.object_api import ObjectApi


@asynccontextmanager
async def store_api(objects: ObjectStore) -> AsyncIterator[ObjectApi]:
    yield _StoreApi(objects)


class _StoreApi:
    """Translates the verbs whose arguments or results have another form in the ObjectStore."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self.get, self.create, self.update = objects.get, objects.create, objects.update
        self.apply, self.get_scale, self.update_scale = objects.apply, objects.scale, objects.update_scale

    async def list(self, kind, namespace="", *, labels="", fields="", **paging):
        page = await self._objects.list(kind, namespace, **_selectors(labels, fields), **paging)
        return ObjectList(page.items, page.revision, page.continue_, page.remaining)

    @asynccontextmanager
    async def watch(self, kind, namespace="", *, labels="", fields="", revision=None, bookmarks=False):
        with self._objects.watch(kind, namespace, **_selectors(labels, fields), revision=revision) as watch:
            async with aclosing(_events(watch, initial=not revision, bookmarks=bookmarks)) as events:
                yield events

    async def patch(self, kind, namespace, name, patch, type, *, dry_run=False):
        return await self._objects.patch(kind, namespace, name, type, patch, dry_run=dry_run)

    async def delete(self, kind, namespace, name, *, propagation="Background", uid=None, dry_run=False):
        options = meta.DeleteOptions(
            propagationPolicy=propagation,
            preconditions=None if uid is None else meta.Preconditions(uid=uid),
            dryRun=["All"] if dry_run else [],
        )
        return await self._objects.delete(kind, namespace, name, options)

    async def delete_collection(self, kind, namespace="", *, labels=""):
        options = meta.DeleteOptions(propagationPolicy="Background")
        return await self._objects.delete_collection(
            kind, namespace, options=options, **_selectors(labels, "")
        )


def _selectors(labels: str, fields: str) -> dict[str, object]:
    return {
        "labels": parse_label_selector(labels) if labels else None,
        "fields": parse_field_selector(fields) if fields else None,
    }


async def _events(watch: ObjectWatch, *, initial: bool, bookmarks: bool) -> AsyncIterator[WatchEvent]:
    """Yields the events of the watch's batches one by one."""
    async for batch in watch:
        for event in batch.events:
            yield WatchEvent(event.type, event.obj, 0 if initial else event.revision)
        if batch.initial_end:
            initial = False
            if bookmarks:
                yield WatchEvent("BOOKMARK", None, batch.revision)
