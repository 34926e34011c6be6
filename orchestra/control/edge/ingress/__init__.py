"""Orchestra's ingress controller, which has the nodes' proxies serve Ingresses on ports 80 and 443.

`controllers` runs three reconcilers on the leader. `routing` converts each Ingress into routes with
`translation`, `status` writes its addresses and Events, and `fronts` maintains the ports, the default
certificate and the Service that all Ingresses share. See docs/ingress.md.
"""
