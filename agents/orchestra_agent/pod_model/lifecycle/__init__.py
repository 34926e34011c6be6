"""The state machine of a pod and its containers, with its status and its checkpoints. Pure.

Start at `machine.py`. Everything that happens comes in as an event (`events.py`), including the time.
Everything to do goes out as an instruction (`instructions.py`), which the pod's worker carries out.
"""
