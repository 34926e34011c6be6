"""API priority and fairness for a server that is one event loop. Pure.

`classes` finds the priority level and the flow of a request. `seats` bounds the requests that a level has in
progress, and queues the others. `pacing` shares the loop's time, which is what a master is short of.
"""
