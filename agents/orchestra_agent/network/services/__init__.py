"""The node's copy of the cluster's Services and EndpointSlices, and which endpoints get a Service's traffic.

Start reading at `catalog.py`.
"""
