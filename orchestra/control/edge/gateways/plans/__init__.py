"""Translates the Gateway API's objects into routes and statuses, without I/O.

`planner` records what each plan has read through `inputs`, and repeats only the plans that a change affects.
"""
