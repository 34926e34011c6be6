"""A pull-through cache of container images, which the nodes of test clusters use as their registry mirror.

It pulls as the user who runs it, and keeps images in a folder that outlives the cluster. This file imports
nothing, so that `registry_settings` and `store` can be imported without aiohttp.
"""
