"""Shared definitions for signing in with a browser.

The dashboard is "published" under a host name through the nodes' ingress proxy. At that host, the masters are
the client of the cluster's OpenID Connect provider, both for the dashboard and for "protected applications":
the Ingresses and HTTPRoutes with the annotation `orchestra.dev/sign-in`.

`tickets.py` explains the protocol.
"""
