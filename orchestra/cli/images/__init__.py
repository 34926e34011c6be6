"""What verbs share to build images and to talk to registries."""
