"""The leader's side of Docker's socket: it tells agents about the containers that their pods may see.

An agent keeps a copy of the visible containers for each such pod, and answers most requests from that. Only
logs and usage are asked for here each time. `docker_socket_v1.proto` has the messages.
"""
