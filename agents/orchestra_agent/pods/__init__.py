"""Runs pods, like the kubelet's pod workers.

Start reading at `worker.py`. Each pod's state machine makes all decisions. The pod's worker carries them out,
with the packages `sandboxes`, `containers` and `probing`, and tells the state machine what has happened. The
package `managers` has the tasks that concern all pods of the node.
"""
