"""The operator learns how old the images are, and when the support of Kubernetes ends."""

from datetime import timedelta

import pytest

from functions.sweep.sweep import run_sweep
from regrow.texts import versions_text
from tests.model.builders import NOW, ONE, SETTINGS
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster
from tests.regrow.installed import run, serve

DAY = timedelta(days=1)


def with_image_of(days):
    world = a_cluster()
    world.image_dates[world.instances[ONE].image] = NOW - days * DAY
    return world


def test_an_old_image_causes_one_alert_a_month_and_ends_no_machine():
    world, days = with_image_of(80), list[int]()
    for day in range(75):
        world.now = (NOW + day * DAY).replace(minute=17)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
        texts = [text for name, text in world.alerts if name == "image-old"]
        days += [day] * (len(texts) - len(days))
    assert days == [10, 40, 70]
    assert "regrow create FILE --new-image" in texts[0]
    assert world.effects == []


@pytest.mark.parametrize("days", [89, 91])
def test_the_status_shows_the_age_and_stays_healthy(functions, days):
    serve(functions, with_image_of(days))
    result = run("status")
    assert (result.exit_code, f": {days} days old, on " in result.stdout) == (0, True)
    assert ("--new-image" in result.stdout) == (days > 90)


@pytest.mark.parametrize(
    ("version", "words"),
    [
        ("v1.34.3", "its support ended on 2026-10-27"),
        ("v1.36.3", "supported until 2027-06-28"),
        ("v1.34.3-eks-4096722", "does not know"),
        ("v1.99.0", "does not know"),
    ],
)
def test_the_status_says_when_support_ends(version, words):
    overview = {"kubernetes": version, "at": "2027-01-01T00:00:00+00:00"}
    assert words in "".join(versions_text.in_status(overview))
