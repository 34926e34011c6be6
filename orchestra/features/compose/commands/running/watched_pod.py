"""Follows one pod with a watch, so that a command can wait for its changes without polling."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Self

from orchestra.base.errors import NotFound, PreconditionFailed
from orchestra.objects.kinds import POD
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client


class WatchedPod:
    """The newest state of a pod, which a watch keeps current inside `async with`."""

    def __init__(self, client: "Client", pod: core.Pod) -> None:
        self._client = client
        self.pod = pod
        self.is_gone = False
        self._changed = asyncio.Event()

    async def __aenter__(self) -> Self:
        self._task = asyncio.ensure_future(self._watch())
        self._task.add_done_callback(lambda _: self._changed.set())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _watch(self) -> None:
        metadata = self.pod.metadata
        fields = f"metadata.name={metadata.name}"
        async with self._client.watch(
            POD, metadata.namespace, fields=fields, revision=int(metadata.resourceVersion)
        ) as watch:
            async for event in watch:
                if event.type == "DELETED":
                    self.is_gone = True
                    return
                self.pod = event.obj or self.pod
                self._changed.set()

    async def wait_for_change(self) -> None:
        """Waits for a newer state, or for the deletion. Raises: ApiError if the watch has failed."""
        if not self._task.done():
            await self._changed.wait()
            self._changed.clear()
        if self._task.done():
            self._task.result()

    async def wait_until(self, holds: Callable[[core.Pod], bool]) -> None:
        """Waits until a condition holds, or the pod is gone."""
        while not self.is_gone and not holds(self.pod):
            await self.wait_for_change()

    async def delete(self) -> None:
        metadata = self.pod.metadata
        with contextlib.suppress(NotFound, PreconditionFailed):
            await self._client.delete(POD, metadata.namespace, metadata.name, uid=metadata.uid)
