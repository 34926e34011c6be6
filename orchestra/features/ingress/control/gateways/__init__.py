"""The Gateway API's controller (standard channel). Start at `plans/planner.py`."""
