"""The fault campaign: generated faults on the lab, and six oracles that judge what clients and tasks have recorded.

`cases` generates the faults, `runner` plays them on a `cluster`, and `oracles` judges the `history` by the `truth` of the faults.
`workload` is the program of the tasks and clients, and `chaos` has the clients of the API. `manual` reads the times and limits.
"""
