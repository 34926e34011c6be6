"""What confines a container: namespaces, its user and capabilities, seccomp and AppArmor.

Start at `namespaces.py` for a pod's sandbox, and at `privilege.py` for the last steps before exec.
"""
