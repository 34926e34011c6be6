"""Issues TLS certificates for the Ingresses and Gateways that request them, as ordinary TLS Secrets.

See docs/how-to/https.md. Start reading at `issuer`, the reconciler that keeps a certificate in each Secret.
It signs one with the cluster's own CA (`ca_secrets`), or orders one from an ACME server (`acme_orders`).
"""
