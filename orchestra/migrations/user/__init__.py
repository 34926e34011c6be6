"""The migrations of the files on a user's computer.

A kubeconfig is shared with other programs, so it has no format number. An old entry is recognized by what it
lacks, and converted whenever it is read.
"""
