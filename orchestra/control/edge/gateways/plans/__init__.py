"""Translates the Gateway API's objects into proxy routes and into statuses, without I/O.

The routes are for the reverse proxies that run on the nodes and serve the Gateways' traffic. The result for
one object is called its plan. Start reading at `planner.py`, which records the objects that each plan has
read through `inputs.py`, and computes again only the plans that a change affects. `gateways.py` and
`routes.py` make the plans, and `statuses.py` turns them into the objects' statuses. `programmed.py` adds what
depends on the nodes: a Gateway's addresses and its Programmed conditions.
"""
