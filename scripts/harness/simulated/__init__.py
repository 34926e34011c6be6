"""Simulated agents for benchmarks of the control plane. Start reading at `agents.py`.

They talk to the masters as real agents do, but run no containers. A real agent never imports this package.
"""
