"""Fetches the ServiceAccount tokens of pods from the control plane, writes their files, and renews them."""
