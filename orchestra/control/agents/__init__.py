"""The leader's side of the node agents: their sessions, the updates that they are sent, and their reports.

Start at `hub.AgentHub`, which opens a session for each agent's stream, and owns everything else here.
"""
