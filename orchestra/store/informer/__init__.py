"""Informers: caches of all objects of a kind, kept current by a watch. The model is client-go's.

The process has one for each kind in use, shared by all readers. A change updates the cache first, then
reaches the subscribers, in the store's order.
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
    Report,
    controller,
    latest,
    node_name,
    owners,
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
    "Report",
    "controller",
    "latest",
    "node_name",
    "owners",
]
