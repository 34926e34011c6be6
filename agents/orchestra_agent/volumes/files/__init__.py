"""File operations in a pod's volumes. They must allow for containers that change the files concurrently."""
