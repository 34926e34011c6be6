"""Chooses and tracks the cluster's address ranges for pods and Services.

`machine_networks` finds the ranges that are in use on this machine, and `range_choice` picks free ones for a
new cluster. `cluster_ranges` loads or stores the ranges when a master (a control plane server) starts, and
watches the stored ranges for changes.
"""
