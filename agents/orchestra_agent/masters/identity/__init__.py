"""Who this node is to the masters: its key and certificate, and the tokens of its pods."""
