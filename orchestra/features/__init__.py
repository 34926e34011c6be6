"""The optional parts of Orchestra, one folder each. Only the assembly imports them.

A feature has some of these parts, of which each may import the later ones: `commands`, `hosts` (installs and
checks machines), `api`, `control` (runs on a master) and `model` (shared with agents). What it runs on a node
is in `orchestra_agent.features`, under the same name. See docs/development/architecture.md.
"""
