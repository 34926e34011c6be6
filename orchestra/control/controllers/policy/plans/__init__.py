"""Pure functions, without I/O, that compute what the controllers in the parent package have to write.

Its only module, `flow_control`, is for the default objects of API Priority and Fairness.
"""
