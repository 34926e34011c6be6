"""The puller: a short-lived child process of the node agent that downloads and unpacks container images.

The agent never imports this package; `images/puller_process.py` runs it as a program. Start with `jobs.py`,
which has the main loop and describes the messages that the puller exchanges with the agent. `layers.py`
downloads layers, and `unpacking.py` unpacks them.
"""
