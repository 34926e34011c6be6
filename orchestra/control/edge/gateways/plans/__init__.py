"""Translates the Gateway API's objects into proxy configuration and into statuses, without I/O.

Orchestra runs reverse proxies on the nodes, which serve the Gateways' traffic. The result of translating one
object is called its plan. `gateways.py` makes the plans of Gateways, and `routes.py` those of HTTPRoutes and
GRPCRoutes. `statuses.py` turns plans into the objects' statuses. `programmed.py` adds what depends on the
nodes: a Gateway's addresses and its Programmed conditions.

Start reading at `planner.py`. When an object changes, it recomputes only the plans that depend on it.
"""
