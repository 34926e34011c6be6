"""The server of Insight, the API that reports on the cluster's health and explains its problems.

It answers three kinds of question:

- The current state, updated as it changes. `health.py` determines whether an object is healthy, and
  `cluster_index.py` keeps the results. `cards.py` summarizes each node, workload and PersistentVolumeClaim.
  `overview.py` streams those summaries to callers, and `publisher.py` tells it when they have changed.
- What is wrong: `diagnosis.py` runs the `checks/`, and `visibility.py` filters their problems for a caller.
- The cause of a problem: `explanations/`, and `route_checks/` for Ingresses, Gateways and Services.
- The past: `history/` has the resource usage and the events of the last 24 hours.
"""
