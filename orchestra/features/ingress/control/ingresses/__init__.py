"""The ingress controller: configures the nodes' proxies to serve Ingresses. See docs/how-to/ingress.md.

    routing.py   converts each Ingress into the proxies' forwarding rules, using `translation.py`
    status.py    writes each Ingress's addresses and Events
    fronts.py    maintains what all Ingresses share: ports 80 and 443, the default certificate, a Service

The Ingresses of one host affect each other through `host_facts.py` and `routing.py`.
"""
