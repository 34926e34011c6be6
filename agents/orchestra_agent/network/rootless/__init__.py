"""The agent of an ordinary user: a user namespace with subordinate ids, and a pod network inside it."""
