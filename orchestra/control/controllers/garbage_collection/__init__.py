"""The controllers that delete objects which are no longer needed.

`garbage_collector` deletes or orphans the dependents of deleted owners, and `namespaces` empties deleted
namespaces. `pod_garbage_collector` deletes the oldest finished pods when there are too many, and abandoned
pods, such as those whose node no longer exists.
"""
