"""Lets the masters keep their data in an external etcd cluster, 3.4 or newer.

Start with `store.py`, which implements `Store` as a client of etcd's v3 API.

All watches of a process share one etcd watch stream of all keys. That stream sees every write, so after an
event at revision N, a watch whose own keys have not changed knows that it is up to date as of N. (etcd's
progress notifications cannot tell that: before 3.4.25 and 3.5.8 they may arrive ahead of earlier events.) The
stream also carries the writes of other applications, so the etcd cluster should have few or none of those.
"""

from orchestra.store.kv.etcd.compactor import EtcdCompactor
from orchestra.store.kv.etcd.connection import addresses_of
from orchestra.store.kv.etcd.election import EtcdElection
from orchestra.store.kv.etcd.store import EtcdStore

__all__ = ["EtcdCompactor", "EtcdElection", "EtcdStore", "addresses_of"]
