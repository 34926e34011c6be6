"""Issues certificates for the Ingresses and Gateways that ask for them, as ordinary TLS Secrets.

`requesters` indexes those objects, and `desired_certificates` reads what each one asks for. `issuer` keeps a
certificate in each Secret. It signs one with the cluster's own CA (`ca_secrets`), or orders one from an ACME
server (`acme_orders`) when `plan` finds it due and the `rate_limits` allow it. `acme_state` stores the
progress for the next leader, and `status` reports it to users.
"""
