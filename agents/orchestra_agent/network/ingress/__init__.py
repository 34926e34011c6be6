"""The node's proxy for Ingresses and Gateway API routes: HAProxy in a static pod.

`loader.py` imports the rest with the node's first route. `manager.py` runs the pod, and `haproxy` configures
it. The routes come from the leading master.
"""
