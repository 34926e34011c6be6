"""The puller: a short-lived child process of the agent that downloads and unpacks container images.

The agent never imports this package, but runs it as a program. Start with `jobs.py`, which describes the
messages between the two.
"""
