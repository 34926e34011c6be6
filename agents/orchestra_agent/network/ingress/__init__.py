"""The node's proxy for Ingresses and Gateway API routes: HAProxy in a static pod. See docs/concepts/proxy.md.

The control plane translates both into the same routing rules (`routes_v1.proto`), and sends these to the
node. Start reading at `manager.py`,
which runs the pod and keeps it up to date. The subpackage `haproxy` generates and applies HAProxy's
configuration.
"""
