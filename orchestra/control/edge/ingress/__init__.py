"""Orchestra's ingress controller. It configures the HTTP proxies that run on the nodes to serve Ingresses.

The module `controllers` runs the reconcilers of these three modules on the leader (the control plane server
that runs all controllers):

    routing   converts each Ingress, with `translation`, into the rules by which the proxies forward requests
    status    writes each Ingress's addresses and Events
    fronts    maintains what all Ingresses share: the proxies' listening ports 80 and 443 (the "fronts"), the
              default TLS certificate, and a Service that gives the proxies a load-balancer address

See docs/ingress.md.
"""
