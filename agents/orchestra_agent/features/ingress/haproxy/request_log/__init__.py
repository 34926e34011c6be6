"""Makes the ingress proxy's HAProxy log requests, and lets the agent count them for each route.

HAProxy's own statistics are per backend, and routes with the same action share a backend. So HAProxy writes a
short "record" of each finished request into a ring buffer in its memory, and the agent reads that buffer in
batches. If the agent is slow or absent, HAProxy drops records; it never waits. The lines of the access log
and of failed requests do not depend on the agent: HAProxy itself writes them to its pod's log.
"""
