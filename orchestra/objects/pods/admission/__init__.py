"""The decisions of the admission plugins for pods, as pure functions.

The plugins in `orchestra.apiserver` read the objects that a decision needs, and call these functions.
"""
