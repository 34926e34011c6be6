"""Runs a master or an agent as a system service: started at boot, and restarted when it exits or hangs.

A master is a control plane server, and an agent is a node's daemon, like the kubelet.

This package implements `orchestra service`. It has nothing to do with Kubernetes' Services. Start at
`service.py`, which has the interface. `systemd.py` implements it for systemd, and `supervised.py` for OpenRC
and for machines with neither, where Orchestra's own supervisor process (`supervisor.py`) does the work.
"""
