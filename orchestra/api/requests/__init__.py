"""The request handling that a master's APIs share, whatever their protocol.

That is the permissions that a request needs, the limits of lists and watches, the forwarding of calls to the
leader, and the master's own calls to webhooks and aggregated API servers.
"""
