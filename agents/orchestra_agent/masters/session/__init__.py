"""The agent's session with the leader (`agent_v1.proto`). Start at `master_session.py`."""
