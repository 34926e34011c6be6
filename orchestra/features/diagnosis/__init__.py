"""Finds and explains a cluster's problems: `status`, `why`, `doctor`, `can-reach` and `notify`.

It also keeps the dashboard's overview and history. `setup.py` connects it to a master, in
`master/tree/services.py`. It hooks into the tables of services, routes and commands too. See
docs/how-to/why.md, docs/how-to/doctor.md and docs/how-to/notifications.md.
"""
