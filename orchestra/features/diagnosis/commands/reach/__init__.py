"""The logic of `orchestra can-reach`, which reports whether NetworkPolicies allow a connection.

In the order of use: `cluster_reader.py` reads the cluster's objects, `parties.py` resolves the source and
destination arguments, `paths.py` lists the connections that these may stand for (for example, to each pod
behind a Service), and `answer.py` evaluates the policies for them and explains the result.
"""
