"""The leader's side of the node agents: their sessions, the updates that they are sent, and their reports.

`hub.AgentHub` opens a session for each agent's stream, and owns everything else in this package. From the top
layer down:

    hub                   creates the components, and serves each session
    opening, inbox        open a session, and dispatch the messages that arrive in it
    site_health           handles heartbeats and broken sessions in a cluster of several sites
    restore_detection     detects that the cluster's database has been restored from a backup
    feeds/                decide which objects each agent is sent
    health/               tracks heartbeats, to detect failed agents and broken links from nodes to masters
    requests/             logs, exec and queries of CPU and memory usage, on behalf of API clients
    sessions, session     the table of open sessions, and the state of one session
    delivery/             queues, merges and encodes updates
    reports/              updates API objects, such as a pod's status, from the agents' reports
    nodes/                registers nodes, and allocates their pod CIDRs
    heartbeat_intervals   the intervals of a session's heartbeats and HTTP/2 pings, by cluster size
"""
