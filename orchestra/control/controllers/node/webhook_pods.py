"""Finds the pods that serve an admission webhook which also intercepts the creation of these pods.

If such a webhook fails closed and all its pods are deleted, no replacement can ever be created. So, unlike in
Kubernetes, the taint eviction controller does not evict them from a lost (unreachable) node, unless another
pod of the webhook is ready.
"""

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.webhooks.hooks import Hook, WebhookIndex
from orchestra.base.errors import NotFound
from orchestra.objects.kinds import NAMESPACE, POD, SERVICE
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import selector_from_map
from orchestra.pb import core

# The most pods of one webhook that are examined.
_PODS_MAX: Final = 64


async def self_admitted_pods(objects: ObjectStore, hook: Hook) -> Sequence[core.Pod] | None:
    """Returns the pods that serve a webhook, if its failure would block their creation. Otherwise None.

    It does not evaluate the webhook's matchConditions, which may exempt these pods.
    """
    pod_resource = Resource(POD)
    reference = hook.spec.clientConfig.service
    is_for_pods = any(
        rule.matches_resource(pod_resource) and rule.matches_operation("CREATE", POD.plural, subresource="")
        for rule in hook.rules
    )
    if hook.fails_open or not reference.name or not is_for_pods:
        return None
    with suppress(NotFound):
        namespace = await objects.get(NAMESPACE, "", reference.namespace)
        if not hook.selectors.namespaces.matches(namespace.metadata.labels):
            return None
        service = await objects.get(SERVICE, reference.namespace, reference.name)
        selector = service.spec.selector
        if not selector:
            return None
        page = await objects.list(
            POD, reference.namespace, labels=selector_from_map(selector), limit=_PODS_MAX
        )
        # If there is no pod now, assume that a future one has exactly the labels of the Service's selector.
        labels: Sequence[Mapping[str, str]] = [pod.metadata.labels for pod in page.items] or [selector]
        if all(map(hook.selectors.objects.matches, labels)):
            return page.items
    return None


async def irreplaceable_pod_uids(
    objects: ObjectStore, pods: Sequence[core.Pod], cut_off_nodes: Container[str]
) -> set[str]:
    """Returns the uids of those `pods` whose replacements their own webhook would block, because it is down.

    `pods` are about to be evicted from a lost node. `cut_off_nodes` has the names of those lost nodes whose
    pods were already taken out of all Services. These pods count as not ready, whatever their statuses say.
    Webhooks with matchConditions are skipped, because those may exempt the webhook's own pods.
    """
    namespaces = {pod.metadata.namespace for pod in pods}
    uids = set[str]()
    configurations = await objects.review_dispatcher.configurations.refresh()
    all_webhooks = configurations.memoized(WebhookIndex).all
    for hook in all_webhooks:
        if hook.spec.clientConfig.service.namespace in namespaces and not hook.spec.matchConditions:
            webhook_pods = await self_admitted_pods(objects, hook) or ()
            staying = [pod for pod in webhook_pods if not pod.metadata.HasField("deletionTimestamp")]
            if not any(is_ready(pod) and pod.spec.nodeName not in cut_off_nodes for pod in staying):
                uids.update(pod.metadata.uid for pod in staying)
    return uids & {pod.metadata.uid for pod in pods}
