"""Waits through a Client until something holds in the cluster, and explains why it does not.

The command line, local clusters, the benchmarks and the tests share this code. It reports progress to
callbacks and prints nothing. `orchestra.client` does not import it, and its names are no public API.
"""
