"""Runs a master or an agent as a system service: started at boot, and restarted when it exits or hangs.

This package implements `orchestra service`. It has nothing to do with Kubernetes' Services. Start at
`service.py`, which has the interface. `systemd.py` implements it for systemd. On machines without systemd,
`supervised.py` has cron or OpenRC start Orchestra's own supervisor process (`supervisor.py`).
"""
