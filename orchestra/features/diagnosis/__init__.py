"""Finds and explains a cluster's problems: `status`, `why`, `doctor`, `can-reach` and `notify`.

It also keeps the dashboard's overview and history. `setup.py` connects it to a master, in
`master/tree/services.py`. It hooks into `master/run.py` and the tables of services, routes and commands too,
and gives hints to `describe`, `rollout` and `wait`. See docs/how-to/why.md, docs/how-to/doctor.md and
docs/how-to/notifications.md.
"""
