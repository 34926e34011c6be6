"""Pure functions, without I/O, for the network controllers.

They compute EndpointSlices, their topology hints, and the addresses of LoadBalancer Services.
"""
