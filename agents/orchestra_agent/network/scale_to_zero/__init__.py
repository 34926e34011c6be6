"""The node's part in scaling workloads to zero (docs/scale-to-zero.md).

A Service *sleeps* while its workload is scaled to zero. The node holds new connections to it, asks the
leading master to *wake* it, and lets the connections continue once a pod listens. The node also reports how
long such Services have been idle, so that the master can put them to sleep.

Start reading at `waker.py`, which talks to the master. `packet_holder.py` holds traffic that goes through the
nftables rules, and `held_connections.py` holds connections that a proxy has accepted.
"""
