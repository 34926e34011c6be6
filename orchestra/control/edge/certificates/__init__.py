"""Issues TLS certificates for the Ingresses and Gateways that request them, as ordinary TLS Secrets.

It runs on the leader (the master that runs the controllers); see docs/https.md. `desired_certificates` reads
what each object requests, and `requesters` indexes those objects. `issuer` is the reconciler that keeps a
certificate in each Secret. It signs one with the cluster's own CA (`ca_secrets`), or orders one from an ACME
server (`acme_orders`) when `plan` finds that a new certificate is needed and the `rate_limits` allow it.
`acme_state` stores the progress of orders for the next leader, and `status` reports it to users. Start
reading at `issuer`.
"""
