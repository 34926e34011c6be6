"""Orchestra's controller of the Gateway API (standard channel); see docs/gateways.md.

It runs on the leader (the master that runs the controllers). The functions in `plans` do no I/O. They turn
the Gateway API's objects into statuses, and into routing rules for the proxies on the nodes. `controllers`
watches the objects through the informers of `caches`, and passes each change to `plans/planner.py`, which
recomputes the affected results. `status_writer` writes the statuses and each Gateway's Service. Start reading
at `plans/planner.py`.
"""
