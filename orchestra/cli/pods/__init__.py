"""The code that the commands `logs`, `exec`, `attach` and `cp` share to work with a pod's containers.

`pod_arguments.py` finds the pod that an argument names, `terminal.py` connects the user's terminal to a
container, and `archives.py` packs and unpacks files for `cp`.
"""
