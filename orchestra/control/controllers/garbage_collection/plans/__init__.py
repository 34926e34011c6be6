"""The decisions of the garbage collectors and of the namespace controller: what to delete next. Pure."""
