"""The leader's side of the Insight service, which the dashboard, `orchestra why` and `orchestra doctor` call.

`service` runs everything here for one term of leadership. It answers three kinds of question:

- The current state. `cluster_index` follows the informers and evaluates each object's `health`, `publisher`
  announces the changes, and `overview` sends each caller the `cards` that it may see.
- The cause of a problem: `why/`, and `route_checks/` for Ingresses, Gateways and Services.
- The past: `history/`.
"""
