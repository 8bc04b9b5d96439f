"""The benchmark summarises drills that did not all reach the same milestones."""

from tools.bench.measure import common_names, medians


def test_a_milestone_that_one_drill_lacks_has_no_median():
    runs = [{"evicted": 1.0, "closed": 9.0}, {"closed": 7.0}, {"evicted": 2.0, "closed": 8.0}]
    assert medians(runs, common_names(runs)) == {"closed": 8.0}
