"""The membership of a master (a control plane process) in the Raft group of Orchestra's built-in store.

`bootstrap` decides how a master starts for the first time, and `join` adds it to a running cluster. `hello`
answers other masters that ask for the cluster's id and members. `own_member` updates this master's addresses
in the member list, and `health` lets the Raft leader check whether the other members respond.

A master that keeps its data in an external etcd does not need this package.
"""
