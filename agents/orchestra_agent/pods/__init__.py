"""The part of the node agent that runs pods, like the kubelet's pod workers.

Start reading at `worker.py`. Each pod has a state machine (in `pod_model`), which makes all decisions, such
as when to restart a container. The pod's worker carries them out, with the packages `sandboxes`, `containers`
and `probing`, and tells the state machine what has happened. `registry.py` holds all workers. The package
`managers` has the tasks that concern all pods of the node, such as evicting pods when it runs short of
resources.
"""
