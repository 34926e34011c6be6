"""The master's side of the agents: their sessions, what they are sent, and what they report.

AgentsService accepts agents' calls; while this master leads, AgentHub serves them.
"""
