"""The logic of `orchestra can-reach`, which reports whether NetworkPolicies allow a connection.

In the order of use: `cluster_reader.py` reads the cluster's objects, `parties.py` resolves the source and
destination arguments, `paths.py` lists the possible connections, and `answer.py` evaluates and explains them.
"""
