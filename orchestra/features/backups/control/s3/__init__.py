"""Stores backups in a folder of an S3-compatible bucket, for an s3:// URL. Start at `bucket.py`."""
