"""The controllers of the leading master, as in kube-controller-manager.

`manager` creates and starts all controllers. `framework` has the `Reconciler` interface that each one
implements, and the runner that calls it. The other packages group the controllers by subject.

A controller reads from the informers' caches, decides with a pure function, and writes the result. These
functions are in a package or module named `plans` beside the controller. They use no store, queue, clock or
randomness, so that table-driven tests can cover them and the simulation can replay them. An import contract
enforces this for every `plans` here.

Controllers know the store, its caches and the state of the agents' connections, but nothing of gRPC.
"""
