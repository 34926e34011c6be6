"""The controllers that delete objects which are no longer needed.

`garbage_collector` deletes or orphans the dependents of deleted owners, `pod_garbage_collector` deletes
abandoned and surplus finished pods, and `namespaces` empties deleted namespaces.
"""
