"""The nodes' parts of the features in `orchestra.features`. Only the agent's assembly imports them.

Each hooks in through a load function in `daemon/features.py`, which `daemon/parts.py` connects.
"""
