"""From the Gateway API's objects to the table of routes and to statuses, without I/O.

`planner` remembers what each plan has read through `facts`, and repeats only the plans that a change affects.
"""
