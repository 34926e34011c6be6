"""Provides the keys and certificates of the projected volume source `podCertificate`.

The agent generates each key, and sends only a signed request with its public half. Start at `manager.py`.
"""
