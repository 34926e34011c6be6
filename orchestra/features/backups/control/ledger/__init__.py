"""Pure functions on the ledger (`ledger_v1.proto`), the record of each source's backups.

The destination is the truth: every job first compares the ledger with it, so a lost or stale ledger is
rebuilt. A *round* is a scheduled or requested backup together with the retries that complete it.
"""
