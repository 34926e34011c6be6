"""The state machine of a pod and its containers, with the pod's status and checkpoints. It does no I/O.

Start reading at `machine.py`. Its input is events, each passed together with the current time. Its output is
instructions, which the pod's worker carries out.
"""
