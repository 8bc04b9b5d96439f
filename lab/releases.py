"""The commits that count as released, the oldest first."""

RELEASES = ("8a6e7b9", "94c637ea", "80c4c5e1", "03167a8b", "394cb916", "3e924354")
RELEASED_VARIABLE = "RELEASED"
"""It selects the commit that drills deploy. The default is the newest."""
