"""Probes the network paths from this node to the pods of other nodes, to find and work around faults.

A path is either a direct IP route, whose next hop is the other node, or a VXLAN tunnel. If a direct route
fails, the path is switched to the tunnel. If large packets are lost, the path's MTU is lowered. Faults that
remain are reported in the Node condition PodNetwork.

Start reading at `checks.py`.
"""
