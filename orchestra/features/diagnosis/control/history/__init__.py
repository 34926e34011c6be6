"""The history of the cluster's last 24 hours, which the dashboard shows. See docs/how-to/dashboard.md.

Each master keeps it in memory (`storage.py`). The history has two parts:

- Samples of resource usage (`series.py`). On the leader, `sampler.py` collects them from the nodes.
- A timeline of what has happened (`timeline.py`). On the leader, `recorder.py` records
  Events, rollouts, nodes that stop being Ready or become Ready again, and changes of the leader. `changes.py`
  records which user has written which object.

`queries.py` answers the dashboard's requests from both parts. `history_file.py` has the file in which a
stopped master keeps them.
"""
