"""The permissions that each gRPC method needs (`rules.py`), and the services for credentials and reviews."""
