"""Looks up what `explain` says of a message or a field.

It asks the kind's strategy first, and then the texts that several kinds share.
"""

from collections.abc import Iterator, Mapping

from orchestra.objects.docs.devices import DEVICE_DOCS
from orchestra.objects.docs.meta import META_DOCS
from orchestra.objects.docs.pod import POD_DOCS
from orchestra.objects.docs.security import SECURITY_DOCS
from orchestra.objects.docs.volumes import VOLUME_DOCS
from orchestra.objects.kinds import Kind
from orchestra.objects.strategies.strategy import strategy_of

# By message and field.
SHARED = (META_DOCS, POD_DOCS, VOLUME_DOCS, SECURITY_DOCS, DEVICE_DOCS)
# Fields of every object.
_OBJECT = {
    "apiVersion": "The API group and version of the object, such as v1 or apps/v1.",
    "kind": "The object's kind.",
    "metadata": "The object's name, namespace, labels and other metadata.",
    "spec": "The desired state.",
    "status": "The observed state, written by the system.",
}
# Fields that mean the same in every message.
_ANY = {
    "conditions": "Aspects of the state, each True, False or Unknown.",
    "lastTransitionTime": "When the status last changed.",
    "message": "A description for humans.",
    "metadata": "The object's name, namespace, labels and other metadata.",
    "reason": "The reason, in one word for programs.",
    "status": "True, False or Unknown.",
}


def field_doc(kind: Kind, message: str, field: str) -> str:
    """What a field of a message means in objects of a kind, "" if it is not documented."""
    for docs in _docs_of(kind):
        if found := docs.get(message, {}).get(field):
            return found
    return (_OBJECT if message == kind.kind else _ANY).get(field, "")


def message_doc(kind: Kind, message: str) -> str:
    """What a message is, "" if it is not documented."""
    return next((docs[message][""] for docs in _docs_of(kind) if "" in docs.get(message, {})), "")


def _docs_of(kind: Kind) -> Iterator[Mapping[str, Mapping[str, str]]]:
    yield strategy_of(kind).docs
    yield from SHARED
