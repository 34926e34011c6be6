"""Runs the pods of this node, each with a worker of its own.

A worker (`worker.py`) carries out the instructions of its pod's state machine, which is in `pod_model`, and
sends it the outcomes as events. The state machine makes all decisions, such as when to restart a container. A
worker uses `sandboxes`, `containers` and `probing`. `registry.py` lists the workers, and `managers` acts on
all of them.
"""
