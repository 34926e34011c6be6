"""The controllers, as in kube-controller-manager.

`framework` has the `Reconciler` interface that each one implements, and the runner that calls it. The other
packages group the controllers by subject.

A controller reads from the informers' caches, decides with a pure function, and writes the result. The pure
functions are in a package or module named `plans` beside the controller. They use no store, queue, clock or
randomness, so that table-driven tests can cover them, and tests that simulate a whole cluster from a random
seed are reproducible. A rule of import-linter in pyproject.toml enforces this for every `plans` here.

Unlike in Kubernetes, controllers call the store of API objects directly, and not through an API client. They
can also ask which agents are connected.
"""
