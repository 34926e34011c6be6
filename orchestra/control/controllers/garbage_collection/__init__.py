"""The controllers that delete objects which are no longer needed.

`garbage_collector` deletes or orphans the dependents of deleted owners, and `namespaces` empties deleted
namespaces. `pod_garbage_collector` deletes surplus finished pods, and pods that no node's agent will finish.
"""
