"""Creates pod sandboxes and starts containers.

`forker` forks a container's process, and `child` runs in that process until exec.
"""
