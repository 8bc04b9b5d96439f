"""The same random clusters each time. `python -m tests.faults.state_machine` tries others."""

import pytest

from tests.faults.state_machine.search import play

SEEDS_EACH = 10


# conftest.py leaves all but a sample of these cases to `make test-all`.
@pytest.mark.parametrize("first", range(0, 500, SEEDS_EACH))
def test_random_clusters_keep_the_rules_and_recover(first):
    for seed in range(first, first + SEEDS_EACH):
        outcome = play(seed)
        assert outcome.cause is None, outcome.story
