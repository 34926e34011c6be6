"""Measures the CPU and memory of the pods that HorizontalPodAutoscalers target, for the master.

The leading master sends the list of these *followed* pods. The agent imports this package only when it first
gets such a list. Start with `reporter.py`; docs/pod-loads.md describes the behaviour.
"""
