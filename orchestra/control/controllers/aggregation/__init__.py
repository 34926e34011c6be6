"""The controllers of APIServices, and the client through which controllers call aggregated API servers."""
