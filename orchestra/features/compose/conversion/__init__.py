"""Converts a Compose project to Kubernetes objects, and plans their update and removal. It does no I/O.

It is called in this order:

1. `plan_builds` lists the images to build.
2. `convert` takes the project and a `Target`, which has the facts about the cluster. It returns the objects
   in the order of applying them, and notes for the user.
3. `plan_update` says which existing objects to delete before and after applying them.

`plan_down` says what `down` removes and keeps. To read the code, start with `converter.py`.
docs/reference/compose.md lists the keys that behave differently from Docker.
"""
