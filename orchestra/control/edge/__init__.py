"""The leader's side of routes: from Ingresses and the Gateway API's objects to the nodes' proxies.

`waking` loads the rest when the first such object exists. Each part (a subpackage) puts what its objects ask
for into the `table`, which merges it into the pieces of `routes_v1.proto`. `edge.Edge` sends the changed
pieces to the nodes of `proxies`, and is all that a part needs.
"""
