"""Serves Ingresses and the Gateway API with HAProxy on the nodes, and gets their TLS certificates.

`master/tree` starts its controllers, and `master/services.py` adds its warnings and its CA to the API. The
table of commands passes its parts of `expose`, `certificate`, `logs` and `top` to them, and `up` and
`cli/table_fleet.py` supply HAProxy with it. See docs/how-to/ingress.md, docs/how-to/gateways.md and
docs/how-to/https.md.
"""
