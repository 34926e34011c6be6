"""The leader's side of the agents: their sessions, the updates that they are sent, and their reports.

`api/grpc` accepts an agent's stream and passes it to `hub.AgentHub`, which opens a session for it and owns
everything else in this package. From the top layer down:

    hub, inbox            open sessions, and dispatch the messages that arrive in them
    restore_detection     notices that the store was restored from a backup, and may be older than the nodes
    feeds/                decide which objects each agent is sent
    health/               node leases, and the detection of failed agents and unreachable masters
    requests/             logs, exec and usage queries, on behalf of API clients
    sessions, session     the table of open sessions, and the state of one
    delivery/             queues, merges and encodes updates
    reports/              writes what agents report to the API
    nodes/                registers nodes, and allocates their pod CIDRs
    heartbeat_intervals   how often agents and masters ping each other
"""
