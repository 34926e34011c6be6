"""The server of Insight, the API that reports on the cluster's health and explains its problems.

Its callers are the web dashboard, `orchestra why` (which explains one object's state) and `orchestra doctor`
(which checks the whole cluster). It runs on the leader, the master that runs the controllers.

`service` runs everything here for as long as this master leads. It answers three kinds of question:

- The current state. `cluster_index` follows the informers and evaluates each object's `health`, `publisher`
  announces the changes, and `overview` sends each caller the `cards` (summaries of nodes, workloads and
  volumes) that the caller may see.
- The cause of a problem: `why/`, and `route_checks/` for Ingresses, Gateways and Services.
- The past: `history/` has the usage and the events of the last 24 hours.
"""
