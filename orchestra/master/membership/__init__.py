"""A master's membership in the Raft group of the embedded store. A master that runs on etcd does not need it.

`bootstrap` decides how a master starts for the first time, and `join` adds it to a running cluster. `hello`
answers other masters that ask for the cluster's identity and members. `own_member` keeps this master's entry
in the member list current, and `health` evaluates all members at the leader.
"""
