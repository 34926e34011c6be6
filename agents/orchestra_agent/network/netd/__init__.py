"""The process netd, which serves DNS, the userspace proxy and LoadBalancer addresses, and outlives the agent.

The agent decides, and copies the result to netd, which goes on with its last state while the agent is dead or
frozen. Each agent starts a netd of its own, so their messages need not be compatible. That one *retires* its
predecessors: they accept nothing new, and exit when their connections have ended. No client is refused in
between, because the spawner holds the listening sockets, and both processes have the same ones.

Start reading at `client.py` for the agent's side, and at `server.py` for netd's.
"""
