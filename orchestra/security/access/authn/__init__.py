"""Authentication, and the credentials that it checks. Start at `authenticator.py`.

Unlike Kubernetes, Orchestra keeps a record of each credential of a user or node in the store, so that the
credential can be revoked.
"""
