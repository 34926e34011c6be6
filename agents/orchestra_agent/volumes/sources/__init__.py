"""The volume types that need no PersistentVolume.

These are emptyDir and hostPath, and the files of configMap, secret, downwardAPI and projected volumes.
"""
