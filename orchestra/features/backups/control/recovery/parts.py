"""Decides which objects of a namespace belong to an application or a Compose project that was deleted."""

from collections.abc import Collection, Iterator, Sequence

from orchestra.features.backups.control.folder_plan import pod_of
from orchestra.features.backups.control.recovery.names import NAMESPACE, PROJECT, Subject
from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.features.compose.conversion.labels import DATA_LABEL, PROJECT_LABEL
from orchestra.objects.kinds import Kind
from orchestra.objects.pods.references import config_references
from orchestra.objects.selectors import selector_from, selector_from_map
from orchestra.pb import autoscaling, core, networking, policy, rbac

# A kind's singular, and a name.
_Key = tuple[str, str]


def uids_of(
    subject: Subject, objects: Sequence[tuple[Kind, SavedObject]], claims: Collection[str]
) -> set[str]:
    """Returns a subject's objects among those of its namespace: its own, and all that these need or own."""
    by_key = {(kind.singular, obj.metadata.name): obj for kind, obj in objects}
    if subject.kind == NAMESPACE:
        return {obj.metadata.uid for _, obj in objects}
    wanted = {("persistentvolumeclaim", name) for name in claims}
    if subject.kind == PROJECT:
        wanted |= {
            key for key, obj in by_key.items() if obj.metadata.labels.get(PROJECT_LABEL) == subject.name
        }
    else:
        wanted.add((subject.kind, subject.name))
    count = 0
    while count < len(wanted):
        count = len(wanted)
        own = {key: by_key[key] for key in wanted if key in by_key}
        uids = {obj.metadata.uid for obj in own.values()}
        pods = [pod for pod in map(pod_of, own.values()) if pod.spec.containers]
        wanted |= {key for obj in own.values() for key in _needs(obj)}
        for key, obj in by_key.items():
            is_owned = any(each.uid in uids for each in obj.metadata.ownerReferences)
            if is_owned or not own.keys().isdisjoint(_serves(obj)) or any(_selects(obj, pod) for pod in pods):
                wanted.add(key)
    return {by_key[key].metadata.uid for key in wanted if key in by_key}


def _needs(obj: SavedObject) -> Iterator[_Key]:
    pod = pod_of(obj)
    yield from config_references(pod)
    if pod.spec.serviceAccountName not in ("", "default"):
        yield "serviceaccount", pod.spec.serviceAccountName
    if isinstance(obj, networking.Ingress):
        yield from (("secret", each.secretName) for each in obj.spec.tls)
    elif isinstance(obj, rbac.RoleBinding) and obj.roleRef.kind == "Role":
        yield "role", obj.roleRef.name


def _serves(obj: SavedObject) -> Iterator[_Key]:
    """Yields the objects for whose sake this one exists."""
    if isinstance(obj, networking.Ingress):
        backends = (path.backend for rule in obj.spec.rules for path in rule.ingressRuleValue.http.paths)
        yield from (("service", each.service.name) for each in (obj.spec.defaultBackend, *backends))
    elif isinstance(obj, rbac.RoleBinding):
        yield from ((each.kind.lower(), each.name) for each in obj.subjects)
    elif isinstance(obj, autoscaling.HorizontalPodAutoscaler):
        yield obj.spec.scaleTargetRef.kind.lower(), obj.spec.scaleTargetRef.name


def _selects(obj: SavedObject, pod: core.Pod) -> bool:
    labels = pod.metadata.labels
    if isinstance(obj, core.Service):
        return bool(obj.spec.selector) and selector_from_map(obj.spec.selector).matches(labels)
    if isinstance(obj, networking.NetworkPolicy):
        return selector_from(obj.spec.podSelector).matches(labels)
    if isinstance(obj, policy.PodDisruptionBudget):
        return obj.spec.HasField("selector") and selector_from(obj.spec.selector).matches(labels)
    # This says where a Compose project's folders are.
    own = obj.metadata.labels
    is_of_project = PROJECT_LABEL in labels and own.get(PROJECT_LABEL) == labels[PROJECT_LABEL]
    return isinstance(obj, core.ConfigMap) and DATA_LABEL in own and is_of_project
