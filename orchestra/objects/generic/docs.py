"""Looks up what `explain` and the OpenAPI documents say of a message or a field.

It asks the kind's strategy first, and then the texts that several kinds share.
"""

from collections.abc import Iterator, Mapping

from orchestra.objects.docs.cluster import CLUSTER_DOCS
from orchestra.objects.docs.devices import DEVICE_DOCS
from orchestra.objects.docs.enum_values import CHOICES
from orchestra.objects.docs.meta import META_DOCS
from orchestra.objects.docs.network import NETWORK_DOCS
from orchestra.objects.docs.nodes import NODE_DOCS
from orchestra.objects.docs.pods.placement import PLACEMENT_DOCS
from orchestra.objects.docs.pods.security import SECURITY_DOCS
from orchestra.objects.docs.pods.spec import POD_DOCS
from orchestra.objects.docs.pods.status import POD_STATUS_DOCS
from orchestra.objects.docs.pods.volume_drivers import DRIVER_DOCS
from orchestra.objects.docs.pods.volumes import VOLUME_DOCS
from orchestra.objects.docs.references import REFERENCE_DOCS
from orchestra.objects.docs.requests import REQUEST_DOCS
from orchestra.objects.docs.reviews import REVIEW_DOCS
from orchestra.objects.docs.storage import STORAGE_DOCS
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, STATEFUL_SET, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import strategy_of

# By message and field.
SHARED = (
    META_DOCS,
    POD_DOCS,
    VOLUME_DOCS,
    SECURITY_DOCS,
    DEVICE_DOCS,
    CLUSTER_DOCS,
    DRIVER_DOCS,
    NETWORK_DOCS,
    NODE_DOCS,
    PLACEMENT_DOCS,
    POD_STATUS_DOCS,
    REFERENCE_DOCS,
    STORAGE_DOCS,
)
# Messages that have the fields of another one.
_LIKE = {"EphemeralContainer": "Container"}
# Fields of every object. Kubernetes' conformance suite looks for the first words of apiVersion and metadata.
_OBJECT = {
    "apiVersion": "APIVersion defines the API group and version of the object, such as v1 or apps/v1.",
    "kind": "The object's kind.",
    "metadata": "Standard object's metadata: its name, namespace, labels and more.",
    "spec": "The desired state.",
    "status": "The observed state, written by the system.",
}
# Fields that mean the same in every message.
_ANY = {
    "conditions": "Aspects of the state, each True, False or Unknown.",
    "lastProbeTime": "When the condition was last checked.",
    "lastUpdateTime": "When the condition was last written.",
    "observedGeneration": "The generation of the object that this is based on.",
    "lastTransitionTime": "When the status last changed.",
    "message": "A description for humans.",
    "metadata": "The object's name, namespace, labels and other metadata.",
    "reason": "The reason, in one word for programs.",
    "status": "True, False or Unknown.",
}


def field_doc(kind: Kind | Resource | None, message: str, field: str) -> str:
    """What a field of a message means in objects of a kind, "" if it is not documented.

    Without a kind, only the shared texts count. The message "" stands for any whole object.
    """
    for docs in _docs_of(kind):
        if found := docs.get(message, {}).get(field):
            return found
    if message in _LIKE:
        return field_doc(kind, _LIKE[message], field)
    if field == "type" and message.endswith("Condition"):
        return "The name of the condition."
    is_object = message in ("", PERSISTENT_VOLUME_CLAIM.kind) or (kind is not None and message == kind.kind)
    return (_OBJECT if is_object else _ANY).get(field, "")


def message_doc(kind: Kind | Resource | None, message: str) -> str:
    """What a message is, "" if it is not documented."""
    return next((docs[message][""] for docs in _docs_of(kind) if "" in docs.get(message, {})), "")


def choices(message: str, field: str) -> tuple[str, ...]:
    """The values that a field or each of its items may have; none if any value may be right."""
    return CHOICES.get(f"{_LIKE.get(message, message)}.{field}", ())


def _docs_of(kind: Kind | Resource | None) -> Iterator[Mapping[str, Mapping[str, str]]]:
    if isinstance(kind, Resource):
        if kind.view is not None:
            yield kind.view.docs
        kind = kind.stored
    if kind is not None:
        yield strategy_of(kind).docs
    yield from SHARED
    yield REQUEST_DOCS
    yield REVIEW_DOCS
    if kind is STATEFUL_SET:
        # Its claim templates are whole claims.
        yield strategy_of(PERSISTENT_VOLUME_CLAIM).docs
