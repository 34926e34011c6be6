"""Simulated agents for benchmarks of the control plane. They have real sessions, but run no containers.

A real agent never imports this package.
"""
