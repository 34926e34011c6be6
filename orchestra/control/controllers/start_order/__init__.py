"""Start order: holds a pod until its dependencies run, and the pods that it replaces are gone.

A pod asks for that with the scheduling gate and the annotations of `objects/pods/start_order.py`. See
docs/concepts/scheduling.md#start-order.
"""
