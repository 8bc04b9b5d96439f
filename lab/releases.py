"""The commits that count as released, the oldest first."""

RELEASES = ("8a6e7b9", "94c637ea", "80c4c5e1", "03167a8b", "394cb916", "3e924354", "60358efb")
RELEASED = RELEASES[-1]
"""Upgrades are tested from this release. Of the others, only the stored data counts."""
RELEASE_0_4 = RELEASES[5]
"""The tests of migrations from 0.4.0 keep this release when a newer one comes."""
