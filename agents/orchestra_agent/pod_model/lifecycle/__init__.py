"""The state machine of a pod and its containers, with the pod's status and checkpoints. It does no I/O.

Start reading at `machine.py`. Its input is events (`events.py`), each passed together with the current time.
Its output is instructions (`instructions.py`), which the pod's worker carries out. That is the task that runs
one pod (`pods/worker.py`). A checkpoint is the saved state, from which a restarted agent continues.
"""
