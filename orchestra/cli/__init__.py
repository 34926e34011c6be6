"""The `orchestra` command: kubectl's verbs, and commands that run a cluster, such as `up` and `master`.

This package parses command lines and prints results. `orchestra.client` calls the API, and `orchestra.hosts`
starts clusters. Start reading at `main.py`, which maps each verb (the first argument, such as `get`) to its
module. That module is imported only when the verb is used. This makes commands start fast, and saves memory
in each node's daemon, which is started through this command as `orchestra agent`.
"""
