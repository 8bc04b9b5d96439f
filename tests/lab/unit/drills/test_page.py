"""The page about a drill says when a machine ended, its pods ran again and it was replaced."""

from __future__ import annotations

from regrow.checks.page import drill_page
from regrow.texts.page import Phase, render

RECORD = {
    "drill": "worker",
    "machine": "i-1",
    "healed": True,
    "milestones": {
        "terminated": 3.0,
        "pods_ready": 8.2,
        "launched": 31.0,
        "ready": 49.5,
        "in_service": 52.0,
        "closed": 55.8,
    },
    "findings": [{"promise": "no case is open", "kept": False, "seen": "<one>"}],
    "timeline": [{"s": 3.0, "who": "AWS", "what": "i-1: terminated"}],
    "alerts": [{"subject": "i-1 is gone", "text": "a\nb"}],
}


def test_the_page_has_the_drill_s_phases_findings_and_alerts() -> None:
    page = drill_page(RECORD)
    assert page.summary == (
        "The cluster healed. The machine was terminated after 3 s. Its pods ran again after 8 s. "
        "Its replacement was Ready after 50 s. The case was closed after 56 s."
    )
    assert page.phases == (
        Phase("Pods do not all run yet", 3.0, 8.2),
        Phase("The replacement joins", 31.0, 52.0),
    )
    html = render(page)
    assert '<b class="no">no</b> no case is open <span>&lt;one&gt;</span>' in html
    assert "<summary>i-1 is gone</summary><pre>a\nb</pre>" in html
