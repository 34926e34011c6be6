"""Typed objects on a Store, with the semantics of Kubernetes' API.

The APIs, the controllers and the scheduler read and write through `ObjectStore`. Each row of its parts
imports only the rows below it:

    store.py               ObjectStore: get, list and watch, and the verbs that it inherits
    verbs/                 create, update, patch, apply, delete, evict and bind
    custom/                what differs for custom objects: versions and conversion
    writes/                the steps that every write takes, from defaults to the transaction
    defined_kinds.py       follows the CustomResourceDefinitions
    admission/, watches/   admission plugins, webhooks and policies; watches and their cache
    allocators/, lists/    cluster IPs and node ports; selectors and pages
    the other modules      options, authors, the stored encoding, and access to the key-value store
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
