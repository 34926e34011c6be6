"""The Store contract on a real etcd cluster (3.4 or newer), and leader election by an etcd lease.

It knows etcd's v3 API as a client: which requests may be retried, what its errors mean, and that a watch
stream may break at any time.

All watches share one stream of all keys. There every revision has an event, so the newest event tells how far
all watches are. (etcd's own progress notifications may overtake events before 3.4.25 and 3.5.8.) The price:
the cluster should be Orchestra's alone, or see few other writes.
"""

from orchestra.store.kv.etcd.compactor import EtcdCompactor
from orchestra.store.kv.etcd.connection import addresses_of
from orchestra.store.kv.etcd.election import EtcdElection
from orchestra.store.kv.etcd.store import EtcdStore

__all__ = ["EtcdCompactor", "EtcdElection", "EtcdStore", "addresses_of"]
