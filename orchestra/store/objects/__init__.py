"""Typed objects on a Store, with the semantics of Kubernetes' API.

API server, controllers and scheduler read and write through ObjectStore; the other modules are its parts.
"""

from orchestra.store.objects.lists.lister import EncodedPage, Page
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.store.objects.store import ObjectStore
from orchestra.store.objects.watches.object_watch import ObjectBatch, ObjectEvent, ObjectWatch

__all__ = [
    "DEFAULT_OPTIONS",
    "EncodedPage",
    "ObjectBatch",
    "ObjectEvent",
    "ObjectStore",
    "ObjectWatch",
    "Page",
    "WriteOptions",
]
