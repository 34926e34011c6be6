"""The part of the node agent that runs pods, like the kubelet's pod workers.

Start reading at `worker.py`. Each pod has a worker, which carries out the instructions of the pod's state
machine (in `pod_model`) and sends their outcomes back as events. The state machine makes all decisions, such
as when to restart a container. A worker uses the packages `sandboxes`, `containers` and `probing`.
`registry.py` holds all workers, and the package `managers` acts on all of them.
"""
