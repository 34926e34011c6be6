"""Kubernetes' API Priority and Fairness, adapted to a server that runs on one event loop. It does no I/O.

`flow_schemas.py` finds the priority level and the flow of a request. `fair_queuing.py` limits the concurrent
requests of each level, and divides the event loop's time, which is a master's scarcest resource, between the
flows.
"""
