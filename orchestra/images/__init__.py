"""Container images, from their formats to the masters' registry.

`oci` has the formats, `distribution` pulls and pushes, `building` makes images of folders and programs, and
`registry` stores them on the masters. Agents use the first two, so this file imports nothing.
"""
