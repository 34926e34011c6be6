"""The parts of `orchestra can-reach`: what its words name, which connections they mean, and the answer."""
