"""Chooses and tracks the cluster's address ranges for pods and Services."""
