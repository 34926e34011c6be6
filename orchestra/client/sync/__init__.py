"""`SyncClient`: the methods of `Client`, for programs without asyncio.

It has no logic of its own. It runs a `Client` in a background thread (`loop_thread`), over channels of
grpcio's synchronous API. `wrapping` derives each blocking method, with its types, from the method of
`Client`. Start reading at `client`.
"""
