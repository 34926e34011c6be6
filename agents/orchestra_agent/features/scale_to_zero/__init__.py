"""The node's part in scaling workloads to zero (docs/how-to/scale-to-zero.md).

A Service *sleeps* while its workload is scaled to zero. The node *holds* (delays) new connections to it, and
asks the leader to *wake* it by scaling the workload up. The connections continue once a pod listens.
Workloads opt in with an annotation. The node also reports how long their Services have been idle, so that the
leader knows when to scale them to zero.

Start reading at `waker.py`, which talks to the leader.
"""
