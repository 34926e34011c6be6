"""Container images, from their formats to the masters' registry.

`oci` has the formats, `distribution` pulls and pushes, `building` makes images of folders and programs, and
`registry` stores them on the masters (the control-plane servers). Agents (the node daemons) need only the
first two. This file imports nothing, so that they do not load the others.
"""
