"""Building blocks on asyncio, for masters (the control plane), node agents and the command line.

- Structuring concurrent work: `supervisor`, `actor`, `workqueue`, `backoff`, `waiting` and `racing`.
- Keeping the event loop responsive: `time_slicing`, `long_work`, `batches`, `collector` and `loop_monitor`.
- Running as a daemon: `lifetime`, `notify`, `hangups` and `prometheus`.
- gRPC: `rpc` has servers and channels, and `http2` has the protocol without I/O.

Timeouts and delays use the event loop's clock, so that simulations can run in virtual time.
"""
