"""The agent's session with the leader.

Start reading at `master_session.py`. The protocol is defined in `agent_v1.proto`.
"""
