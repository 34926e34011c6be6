"""The controller of HorizontalPodAutoscalers. Start at `reconciler.py`."""
