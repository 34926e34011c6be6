"""The OCI image registry that is built into the masters (control plane servers).

It is served on their API port below /v2. A piece is a blob or a manifest. Its content is a file on each
master's disk (`disk`, `pieces`), and its metadata is a record in the cluster's replicated key-value store
(`records`). Start with `service`, which connects these modules, and `routes`, which has the HTTP handlers.
`server` is the HTTP front end, `bodies` streams HTTP bodies from and to files, and `peers` copies pieces
between masters. These three and `routes` are loaded on first use, which keeps aiohttp out of a master's
start-up.
"""
