"""Pure functions, without I/O, that compute the desired state of API objects for the policy controllers.

The only module, `flow_control`, computes the default FlowSchemas and PriorityLevelConfigurations.
"""
