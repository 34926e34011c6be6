"""Watches of objects.

Start with `object_watch.py`, which is one client's watch. While it keeps up, it reads from `watch_cache.py`.
Like kube-apiserver's cacher, that has one watch of the key-value store for each kind, and uses
`watcher_index.py` to find the watchers that a change concerns. `events.py` turns the store's changes into
ADDED, MODIFIED and DELETED events. `coalescing.py` merges bursts of events for informers.
"""
