"""Keeps the end of a pod's logs on its node after the pod is deleted. Start reading at `archiver.py`."""
