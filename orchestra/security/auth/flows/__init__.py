"""API priority and fairness for a server that is one event loop. Pure.

`flow_schemas.py` finds the priority level and the flow of a request. `fair_queuing.py` bounds the requests
that a level has in progress, and shares the loop's time, which is what a master is short of.
"""
