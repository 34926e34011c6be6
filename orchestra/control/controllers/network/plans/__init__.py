"""Pure functions that compute EndpointSlices and their topology hints."""
