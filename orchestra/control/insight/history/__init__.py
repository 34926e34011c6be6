"""The history of the cluster's last 24 hours, which the dashboard shows. See docs/history.md.

Each master keeps it in memory (`storage`). The leader is the master that runs the controllers. The history
has two parts:

- "Samples" of resource usage, in `series`. The leader's `sampler` collects them from the nodes.
- "Marks" for things that have happened, in `timeline`. The leader's `marker` records Events, rollouts, the
  loss and return of nodes, and changes of the leader. `changes` records which user has written which object.

`queries` answers the dashboard's requests from both parts.
"""
