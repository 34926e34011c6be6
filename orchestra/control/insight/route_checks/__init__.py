"""Checks whether a request gets from a host name through a Service to a listening pod.

`entry_points` checks Ingresses, Gateways and routes, and `services` checks a Service's ports. Both return
`observations`. `monitor` runs them over the whole cluster for the overview, from which `orchestra doctor`
takes its findings. `control/insight/why` runs them for one object or URL, for the dashboard's "Why?" and
for `orchestra why`. The leader imports this package with the first such request.
"""
