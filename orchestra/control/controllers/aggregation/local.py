"""Keeps a Local APIService for each version of each built-in and custom group, as Kubernetes does."""

import contextlib
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.objects.aggregation import BUILT_IN_PRIORITIES, CUSTOM_PRIORITIES, METRICS_API_SERVICE
from orchestra.objects.kinds import API_SERVICE
from orchestra.pb import apiregistration, meta

# "onstart" for a built-in group, and "true" for a custom one. Without the label an APIService is a user's.
MANAGED: Final = "kube-aggregator.kubernetes.io/automanaged"
_ALL: Final = "all"
_DONE: Final = ReconcileResult(cooldown_ns=100_000_000)


def _local(name: str) -> apiregistration.APIService:
    version, _, group = name.partition(".")
    of_group, of_version = BUILT_IN_PRIORITIES.get(name, CUSTOM_PRIORITIES)
    return apiregistration.APIService(
        metadata=meta.ObjectMeta(
            name=name, labels={MANAGED: "onstart" if name in BUILT_IN_PRIORITIES else "true"}
        ),
        spec=apiregistration.APIServiceSpec(
            group=group or None, version=version, groupPriorityMinimum=of_group, versionPriority=of_version
        ),
    )


class LocalApisReconciler:
    """Its one key stands for all of them."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._services = context.informers.of(API_SERVICE)
        self.informers = (self._services,)
        self._services.subscribe(lambda old, new: self.queue.add(_ALL))
        context.informers.follow_kinds(lambda kind: self.queue.add(_ALL))

    def all_keys(self) -> list[str]:
        """Returns the one key."""
        return [_ALL]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates the missing ones, and mends or deletes those of custom groups."""
        objects = self._objects
        await objects.defined.catch_up()
        custom = (each for each in objects.kinds.resources() if not each.stored.is_built_in)
        wanted = {*BUILT_IN_PRIORITIES, *(f"{each.version}.{each.group}" for each in custom)} - {
            METRICS_API_SERVICE
        }
        for found in self._services.list():
            name = found.metadata.name
            if found.metadata.labels.get(MANAGED) != "true" or name in BUILT_IN_PRIORITIES:
                continue
            if name not in wanted:
                await unless_gone(objects.delete(API_SERVICE, "", name, delete_options(found)))
            elif found.spec != (spec := _local(name).spec):
                await objects.update(apiregistration.APIService(metadata=found.metadata, spec=spec))
        for name in sorted(wanted):
            if self._services.get("", name) is None:
                with contextlib.suppress(AlreadyExists):
                    await objects.create(_local(name))
        return _DONE
