"""The state machine of a pod and its containers, with the pod's status and checkpoints. It does no I/O.

Start reading at `machine.py`. Its input is events (`events.py`), each passed together with the current time.
Its output is instructions (`instructions.py`). The node agent runs one asyncio task for each pod
(`pods/worker.py`), which carries them out. A checkpoint is the state machine's saved state, from which the
agent continues after a restart.
"""
