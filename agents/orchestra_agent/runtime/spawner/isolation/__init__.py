"""What confines a container: namespaces, its user and capabilities, seccomp and AppArmor.

Start at `namespaces` for a pod's sandbox, and at `privilege` for the last steps before exec.
"""
