"""The diagnosis of sites: whether a request gets from a host name through a Service to a listening pod.

`entries` checks Ingresses, Gateways and routes, and `services` checks a Service's ports. Both return
`observations`. `monitor` runs them over the whole cluster for the overview, from which `orchestra doctor`
takes its findings. `control/insight/why` runs them for one object or URL, for the dashboard's "Why?" and
for `orchestra why`. The leader loads this package when somebody first asks.
"""
