"""The `orchestra` command line: the equivalents of kubectl's commands, and commands that run a cluster.

This package parses command lines and prints results. Start reading at `main.py` and at `table.py`, which
maps each verb to its module. That module is imported only when the verb is used. This makes commands start
fast, and saves memory in long-running ones such as `orchestra agent`.
"""
