"""Typed Kubernetes objects on top of the key-value store, with the semantics of kube-apiserver's storage.

Start with `ObjectStore` in `store.py`. The package is layered: each row below imports only the rows under it.

    store.py               ObjectStore: get, list and watch. It inherits its write methods from verbs/.
    verbs/                 create, update, patch, apply, delete, evict and bind
    custom/                versions and conversion of custom resources
    writes/                the steps of every write, from defaulting to the transaction
    defined_kinds.py       watches the CustomResourceDefinitions
    admission/, watches/   admission plugins, webhooks and policies; watches and the watch cache
    allocators/, lists/    cluster IPs and node ports; selectors and pagination
    the other modules      write options, who makes a write, the stored encoding, key-value store access
"""

from orchestra.apiserver.lists.lister import EncodedPage, ObjectPage
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.store import ObjectStore
from orchestra.apiserver.watches.object_watch import ObjectBatch, ObjectEvent, ObjectWatch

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
