"""Watches of API objects.

Start with `object_watch.py`, which is one client's watch. It reads from the cache in `watch_cache.py`, or
from the key-value store's history while the client has to catch up. Like kube-apiserver's cacher, the cache
has one watch of the store for each kind, and uses `watcher_index.py` to find the watchers that a change
concerns.
"""
