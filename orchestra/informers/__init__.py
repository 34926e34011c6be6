"""Informers: caches of all objects of a kind, kept current by a watch. The model is client-go's.

A process has one informer for each kind in use, which all its controllers and other readers share. A change
updates the cache first and then reaches the subscribed handlers, in the order of revisions
(resourceVersions).
"""

from orchestra.informers.cache import Key
from orchestra.informers.factory import Informers
from orchestra.informers.informer import (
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
