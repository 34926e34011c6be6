"""Typed Kubernetes objects on top of the key-value store, with the semantics of kube-apiserver's storage.

Start with `ObjectStore` in `store.py`. It inherits its write methods from `verbs`, and each of those runs the
steps in `writes`.
"""

from orchestra.apiserver.lists.lister import EncodedPage, ObjectPage
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.store import ObjectStore
from orchestra.apiserver.watches.events import ObjectBatch, ObjectEvent
from orchestra.apiserver.watches.object_watch import ObjectWatch

__all__ = [
    "DEFAULT_OPTIONS",
    "EncodedPage",
    "ObjectBatch",
    "ObjectEvent",
    "ObjectPage",
    "ObjectStore",
    "ObjectWatch",
    "WriteOptions",
]
