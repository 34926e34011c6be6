"""The copier's verbs that back up and restore a volume with restic. Start at `verbs.py`."""
