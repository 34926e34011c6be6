"""The masters' image registry. A piece is a blob or a manifest: a file on disks, and a record in the store.

Only `server`, `routes`, `bodies` and `peers` import aiohttp, and they are loaded on first use.
"""
