"""Aggregation: the parts of the REST API that other servers answer, as APIServices say.

`services.py` knows the APIServices, `proxy.py` passes requests on, `documents.py` fetches what each
server says of itself, and `discovery.py` puts that into discovery.
"""
