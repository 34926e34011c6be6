"""Issues TLS certificates for the Ingresses and Gateways that request them, as ordinary TLS Secrets.

See docs/how-to/https.md. Start reading at `issuer`, the reconciler that keeps a certificate in each Secret.
It signs one with the cluster's own CA (`ca_secrets`), or orders one from an ACME server (`acme_orders`).

- `desired_certificates` reads which certificates an Ingress or a Gateway requests.
- `requesters` indexes the Ingresses and Gateways by the Secrets that they request.
- `plan` decides whether a Secret needs a new certificate, and `rate_limits` whether one may be ordered.
- `challenges` answers HTTP-01 challenges, and the package `dns01` answers DNS-01 challenges.
- `acme_state` stores the progress of orders for the next leader, and `status` reports it to users.
"""
