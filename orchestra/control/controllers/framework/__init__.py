"""The building blocks of all controllers.

Start at `contract`, which defines the `Reconciler` interface and the `ControllerContext`. The context also
carries state that is only in the leader's memory, such as which agents are connected.
"""
