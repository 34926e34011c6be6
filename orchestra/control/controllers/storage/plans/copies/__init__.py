"""The plans for the copies of a volume: moves, snapshots, restores, replicas and failovers. Pure.

Start with `planner`, which asks the other modules for a step in order of priority. `model` defines the input
and the steps.
"""
