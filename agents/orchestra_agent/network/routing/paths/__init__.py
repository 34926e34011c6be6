"""Probes the network paths from this node to the pods of other nodes, to find and work around faults.

Where direct routes fail, it switches a path to the VXLAN tunnel, and where large packets are lost, it lowers
the path's MTU. Faults that remain are reported in the Node condition PodNetwork.

Start reading at `checks.py`, which schedules the probes. `prober.py` sends series of probes, `health.py`
classifies the results, `probes.py` defines the packets, and `sockets.py` sends and receives them.
"""
