"""The history of the cluster's last 24 hours, which the dashboard shows. See docs/history.md.

Each master keeps it in memory (`storage`). It has two parts:

- "Samples" of resource usage, in `series`. The leader's `sampler` collects them from the nodes.
- "Marks" for things that have happened, in `timeline`. The leader's `marker` records Events, rollouts and
  failovers, and `changes` records which user has written which object.

`queries` answers a caller from both.
"""
