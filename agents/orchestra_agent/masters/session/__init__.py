"""The node agent's session with the control plane, over one gRPC stream.

The stream goes to the leader among the masters (control plane servers), which runs the controllers. Updates
come in, such as the pods that the node should run, and reports go out, such as those pods' statuses.

Start reading at `master_session.py`, which reopens the stream whenever it ends. `stream.py` serves one
stream. `master_choice.py` decides which master to connect to, `connections.py` opens the connections, and
`outbox.py` queues the reports. The protocol is defined in `agent_v1.proto`.
"""
