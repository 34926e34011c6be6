"""The rules of the kinds that create pods, which their strategies, controllers and verbs share."""
