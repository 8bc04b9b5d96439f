"""Replace outdated machines.

`renewal_pass.py` gets its facts from `reading.py`, asks the pure `rules.py`, `workers.py`,
`control_planes.py` and `successors.py` for a `Move`, and carries it out. The machines themselves
leave and join in their own passes.
"""
