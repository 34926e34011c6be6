"""The cluster-wide setting of `orchestra backup enable`. A leader with `--backup-to` ignores it.

`switch.py` stores it once `probe.py` has tried the destination, and `runner.py` follows it on each leader.
"""
