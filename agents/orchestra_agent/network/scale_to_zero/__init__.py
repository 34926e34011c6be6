"""Holds connections to Services whose pods sleep, and measures for how long such Services are unused."""
