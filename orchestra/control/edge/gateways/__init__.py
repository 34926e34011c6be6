"""Orchestra's controller of the Gateway API (standard channel). It runs on the leader; see docs/gateways.md.

The functions in `plans` turn the objects into routes and statuses without I/O. `controllers` watches the
objects through the informers of `caches`, and passes each change to the planner. `status_writer` writes the
statuses and each Gateway's Service. Start reading at `plans/planner.py`.
"""
