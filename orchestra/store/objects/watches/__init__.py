"""Watches of API objects.

Start with `object_watch.py`, which is one client's watch. Unless the client has fallen behind, it reads from
the cache in `watch_cache.py`. Like kube-apiserver's cacher, this cache has one watch of the key-value store
for each kind, and uses `watcher_index.py` to find the watchers that a change concerns. `events.py` turns the
store's changes into ADDED, MODIFIED and DELETED events. `coalescing.py` merges several quick changes of one
object into one event, for informers that need only each object's last state.
"""
