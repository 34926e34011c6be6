"""Parts of controllers that own pods, or objects that own pods.

`Dependents` finds the objects of an owner, and adopts and releases them. `PodControl` carries out what a plan
says about pods. `PodBackoff` delays the replacement of pods that end soon after their creation.

A workload controller observes with these parts, decides in a pure function in `plans`, and acts with these
parts. `replicas.py` is the example to start from.
"""
