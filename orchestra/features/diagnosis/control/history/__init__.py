"""The history of the cluster's last 24 hours, which the dashboard shows. See docs/how-to/dashboard.md.

Each master keeps it in memory (`storage.py`), and in a file while it is stopped. It has two parts, which the
leader records: samples of resource usage (`series.py`), and a timeline of what has happened (`timeline.py`).
"""
