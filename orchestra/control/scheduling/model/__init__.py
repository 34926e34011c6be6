"""The scheduler's in-memory model of the cluster, without I/O or a clock. Start at `cluster_view.py`."""
