"""The controller of the Gateway API (standard channel); see docs/how-to/gateways.md.

Start reading at `plans/planner.py`.
"""
