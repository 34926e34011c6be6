"""Informers: caches of all objects of a kind, kept current by a watch. The model is client-go's.

A process has one informer for each kind in use, which all its controllers and other readers share. A change
updates the cache first and then reaches the subscribed handlers, in the order of revisions
(resourceVersions).

`informer.py` has the informer of one kind, and `factory.py` creates and runs the shared informers.

Among the exported names:

- A `Key` is an object's namespace and name.
- A `Handler` is called with an object's old and new state. `latest` returns the new one, or the old one after
  a deletion. An `UnreadableHandler` is called for a stored object that cannot be decoded.
- BY_OWNER, BY_CONTROLLER and BY_NODE name the built-in indexes: by the uid of each ownerReference, by the uid
  of the one with `controller: true`, and by `spec.nodeName`. Their index functions are `owner_uids`,
  `controller_uids` and `node_name`.
- RETRY_INITIAL_MS and RETRY_LIMIT_MS bound the back-off after a failed list or watch.
- WAIT_REVISION_SECONDS is the default timeout for waiting until the cache has reached a given revision.
"""

from orchestra.store.cache import Key
from orchestra.store.informer.factory import Informers
from orchestra.store.informer.informer import (
    BY_CONTROLLER,
    BY_NODE,
    BY_OWNER,
    RETRY_INITIAL_MS,
    RETRY_LIMIT_MS,
    WAIT_REVISION_SECONDS,
    Handler,
    Informer,
    InformerStatus,
    UnreadableHandler,
    controller_uids,
    latest,
    node_name,
    owner_uids,
)

__all__ = [
    "BY_CONTROLLER",
    "BY_NODE",
    "BY_OWNER",
    "RETRY_INITIAL_MS",
    "RETRY_LIMIT_MS",
    "WAIT_REVISION_SECONDS",
    "Handler",
    "Informer",
    "InformerStatus",
    "Informers",
    "Key",
    "UnreadableHandler",
    "controller_uids",
    "latest",
    "node_name",
    "owner_uids",
]
