"""Watches of objects.

`object_watch.py` is one watch. While it keeps up, it reads from `watch_cache.py`, which has one watch of the
store for each kind, like kube-apiserver's cacher, and finds a change's watchers with `watcher_index.py`.
`events.py` turns the store's changes into ADDED, MODIFIED and DELETED. `coalescing.py` merges bursts of them
for informers.
"""
