"""Uses a `Client` to wait for conditions in a cluster, and explains why a condition is not met.

It reports progress to callbacks and prints nothing. It is not part of the client's documented API.
"""
