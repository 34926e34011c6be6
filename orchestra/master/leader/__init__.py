"""Assembles what a master runs while it leads: the control plane, node maintenance and the dashboard's data.

`assembly` is the entry point. It imports most of `orchestra.control`, so `master/splitting.py` loads it in a
thread once the API is listening. `node_autoscaler` is loaded only with the flag --node-provider.
"""
