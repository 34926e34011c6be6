"""Validates the workloads, their HorizontalPodAutoscalers, and their scale-to-zero annotations."""
