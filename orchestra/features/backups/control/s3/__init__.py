"""Stores backups in a folder of an S3-compatible bucket, if their location is an s3:// URL.

`bucket.py` has the operations, `requests.py` makes one attempt at a request, and `line.py` repeats it.
"""
