"""Certificates for the Ingresses and Gateways that ask for them, as ordinary TLS Secrets.

`askers` follows the objects, and `wishes` reads them. `keeper` keeps each Secret: from the cluster's
`authority`, or through an order (`ordering`) at an ACME authority when `plan` says that one is due and
`limits` allow it. The `ledger` stores what those two need, and `standings` tells the users.
"""
