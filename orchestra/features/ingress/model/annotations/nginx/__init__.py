"""The annotations and global settings of ingress-nginx, grouped by subject.

Each group that `..parsing.GROUPS` lists declares its names in ANNOTATIONS and SETTINGS, and applies them in
its function `read`.
"""
