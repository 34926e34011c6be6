"""The node's copy of Services and EndpointSlices, and which endpoints get traffic. Start at `catalog.py`."""
