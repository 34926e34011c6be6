"""Kubernetes' API Priority and Fairness, adapted to a server that runs on one event loop. It does no I/O.

`flow_schemas.py` finds the priority level and the flow of a request. `fair_queuing.py` limits the concurrent
requests of each level. It also shares the event loop's time fairly between the flows, because that time is
the server's bottleneck.
"""
