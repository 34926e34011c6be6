"""`Finding`, a fault with its remedy, and the pure checks that several parts of Orchestra share."""
