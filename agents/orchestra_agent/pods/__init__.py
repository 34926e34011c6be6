"""The part of the node agent that runs pods, like the kubelet's pod workers.

Start reading at `worker.py`. Each pod has a worker, which carries out the instructions of the pod's state
machine (in `pod_model`) and sends their outcomes back as events. The state machine makes all decisions, such
as when to restart a container. A worker uses the packages `sandboxes`, `containers` and `probing`.
`registry.py` holds all workers. The package `managers` has the tasks that concern all pods of the node, such
as evicting pods when it runs short of resources.
"""
