"""The node's proxy for Ingresses and Gateway API routes: HAProxy in a static pod. See docs/proxy.md.

The control plane translates those objects into one model of routes (`routes_v1.proto`), and sends it to the
node. `loader.py` imports the rest of this package when the first route arrives. Start reading at
`manager.py`, which runs the pod and keeps it up to date. The package `haproxy` generates and applies
HAProxy's configuration.
"""
