"""The leader's side of the Insight service, which the dashboard, `orchestra why` and `orchestra doctor` call.

`service` runs everything here for one term of leadership. It answers three kinds of question:

- The current state. `cluster_index` follows the informers and evaluates each object's `health`, `publisher`
  announces the changes, and `overview` sends each caller the `cards` (summaries of nodes, workloads and
  volumes) that the caller may see.
- The cause of a problem: `why/`, and `route_checks/` for Ingresses, Gateways and Services.
- The past: `history/` has the usage and the events of the last 24 hours.
"""
