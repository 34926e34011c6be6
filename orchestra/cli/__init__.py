"""The `orchestra` command: kubectl's verbs, and `up`, `master` and `agent`.

It reads flags and prints. Requests and waits go through `orchestra.client`, and `orchestra.hosts` starts
clusters. Each verb is a module that is imported only when it is typed, to start fast and to keep agents
small. Printing is pure: it turns objects and a time into text.
"""
