"""The `orchestra` command line: the equivalents of kubectl's commands, and commands that run a cluster.

This package parses command lines and prints results. The API client is in `orchestra.client`, and the code
that starts clusters is in `orchestra.hosts`. Start reading at `main.py`, which maps each verb (the first
argument, such as `get`) to its module. That module is imported only when the verb is used. This makes
commands start fast, and saves memory in long-running ones such as `orchestra agent`, Orchestra's kubelet.
"""
