"""Orchestra's controller of the Gateway API (standard channel); see docs/how-to/gateways.md.

It runs on the leader, the control plane server that runs the controllers. The functions in `plans/` do no
I/O. They turn the Gateway API's objects into statuses, and into routing rules for the proxies on the nodes.
`run_with_caches` runs informers for these objects. `controllers.py` passes each change to
`plans/planner.py`, which recomputes the affected results. `status_writer.py` writes the statuses and each
Gateway's Service. Start reading at `plans/planner.py`.
"""
