"""The OCI image registry that is built into the masters, and served on their API port below /v2.

A piece is a blob or a manifest. Its content is a file on each master's disk (`disk`, `pieces`), and its
metadata is a record in the replicated store (`records`). Start with `service`, which holds the parts
together, and `routes`, which has the handlers. `server`, `routes`, `bodies` and `peers` are loaded on first
use, which keeps aiohttp out of a master's start-up.
"""
