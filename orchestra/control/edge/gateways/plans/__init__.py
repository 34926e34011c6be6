"""Translates the Gateway API's objects into routes for the nodes' proxies and into statuses, without I/O.

The result for one object is called its plan. Start reading at `planner`, which records what each plan has
read through `inputs`, and computes again only the plans that a change affects. `gateways` and `routes` make
the plans, and `programmed` and `statuses` turn them into the objects' statuses.
"""
