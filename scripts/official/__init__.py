"""Runs the official conformance suite of Kubernetes, unchanged, against Orchestra. See scripts/conformance."""
