"""Measures the pods that autoscalers follow. An agent loads this package with the first such pod."""
