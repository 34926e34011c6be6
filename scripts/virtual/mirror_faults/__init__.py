"""`./scripts/vm mirror-faults`: databases on mirrored volumes commit rows while their machines fail.

`scenario.py` plans and runs the faults of `faults.py`. `trial.py` has the checks that follow each fault.
`databases.py` defines the pods, and `client.py` commits the rows and remembers which were acknowledged.
"""
