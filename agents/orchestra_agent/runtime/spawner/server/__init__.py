"""The spawner's event loop, which supervises containers and serves the agent's requests.

Start reading at `daemon.py`.
"""
