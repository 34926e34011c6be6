"""Definitions for signing in with a browser, which masters, agents and the command line share.

The dashboard is "published" under a host name through the nodes' ingress proxy. At that host, the masters are
the client of the cluster's OpenID Connect provider, both for the dashboard and for "protected applications":
the Ingresses and HTTPRoutes with the annotation `orchestra.dev/sign-in`.

- `dashboard.py` describes the Ingress that publishes the dashboard.
- `session_keys.py` describes the Secret with the keys that sign and encrypt the data of sessions.
- `annotations.py` turns the annotations of a protected application into a field of its routing rules.
- `tickets.py` defines the messages between a proxy and the masters, and explains the protocol.
- `pages.py` has the HTML pages that a proxy or a master shows when it does not redirect.
"""
