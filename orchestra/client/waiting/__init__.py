"""Uses a `Client` to wait for conditions in a cluster, and explains why a condition is not met.

Examples are a finished rollout (`readiness.py`) and a drained node (`draining.py`). Start with `watches.py`,
which watches objects until a condition holds.

The command line, the code that runs a whole cluster on one machine, the benchmarks and the tests share this
package. It reports progress to callbacks and prints nothing. It is not part of the client's documented API.
"""
