"""Finds the pods of webhooks that have to admit their own pods. Once all are gone, none can be created."""

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from typing import Final

from orchestra.base.errors import NotFound
from orchestra.objects.kinds import NAMESPACE, POD, SERVICE
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import selector_from_map
from orchestra.pb import core
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.admission.webhooks.hooks import Hook, WebhookIndex

_PODS_MAX: Final = 64


async def own_pods(objects: ObjectStore, hook: Hook) -> Sequence[core.Pod] | None:
    """Returns the pods of a webhook whose failure would block their creation, and None for any other.

    It does not look at matchConditions.
    """
    form = Resource(POD)
    named = hook.spec.clientConfig.service
    is_for_pods = any(
        it.matches_form(form) and it.matches_operation("CREATE", POD.plural, "") for it in hook.rules
    )
    if hook.fails_open or not named.name or not is_for_pods:
        return None
    with suppress(NotFound):
        namespace = await objects.get(NAMESPACE, "", named.namespace)
        if hook.selectors.namespaces.matches(namespace.metadata.labels) and (
            selector := (await objects.get(SERVICE, named.namespace, named.name)).spec.selector
        ):
            found = await objects.list(
                POD, named.namespace, labels=selector_from_map(selector), limit=_PODS_MAX
            )
            labels: Sequence[Mapping[str, str]] = [it.metadata.labels for it in found.items] or [selector]
            if all(map(hook.selectors.objects.matches, labels)):
                return found.items
    return None


async def irreplaceable(objects: ObjectStore, pods: Sequence[core.Pod], cut_off: Container[str]) -> set[str]:
    """Returns the uids of a lost node's pods that cannot be replaced, because their own webhook is down.

    The pods on the nodes `cut_off` count as unready.
    """
    namespaces = {pod.metadata.namespace for pod in pods}
    found = set[str]()
    for hook in (await objects.review_dispatcher.configurations.refresh()).memoized(WebhookIndex).all:
        if hook.spec.clientConfig.service.namespace in namespaces and not hook.spec.matchConditions:
            own = await own_pods(objects, hook) or ()
            staying = [pod for pod in own if not pod.metadata.HasField("deletionTimestamp")]
            if not any(is_ready(pod) and pod.spec.nodeName not in cut_off for pod in staying):
                found.update(pod.metadata.uid for pod in staying)
    return found & {pod.metadata.uid for pod in pods}
