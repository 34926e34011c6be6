"""Starts and resizes the containers of one pod. Start reading at `runner.py`."""
