"""Proves that a node works, by running a pod with an image that is made on the spot.

This is `orchestra service check`, which runs on the node and needs no administrator's credentials: start at
`running.py`. `image.py` packs the running Python with `probe.py`, and serves it on loopback. `pods.py` has
the manifests, and the report that `orchestra install` and `orchestra fleet` read.
"""
