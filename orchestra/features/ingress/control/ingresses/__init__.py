"""The ingress controller: configures the nodes' proxies to serve Ingresses. See docs/how-to/ingress.md.

Start at `routing.py`. The Ingresses of one host affect each other through it and `host_facts.py`.
"""
