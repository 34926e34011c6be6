"""The node's proxy: HAProxy in a static pod. See docs/reference/proxy.md.

The leader translates Ingresses and Gateway API routes into the same routing rules (`routes_v1.proto`). Start
reading at `manager.py`.
"""
