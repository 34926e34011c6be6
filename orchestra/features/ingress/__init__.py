"""Serves Ingresses and the Gateway API with HAProxy on the nodes, and gets their TLS certificates.

`master/tree/control_plane.py` starts its controllers. The table of commands passes its parts of `expose`,
`certificate`, `logs` and `top` to them, and `up` and `cli/table_fleet.py` supply HAProxy with it. See
docs/how-to/ingress.md, docs/how-to/gateways.md and docs/how-to/https.md.
"""
