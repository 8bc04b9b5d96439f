from __future__ import annotations

import tomllib

from click.testing import CliRunner

from lab.drills.helpers.restore_setup import AS_INIT
from regrow.commands.init import init
from tools.bench.restores import ROWS, misses


def test_the_benchmark_has_the_settings_of_regrow_init(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    CliRunner().invoke(init, ["mine"])
    written, used = (
        tomllib.loads((tmp_path / "mine.toml").read_text()),
        tomllib.loads("\n".join(AS_INIT)),
    )
    assert used == {name: written[name] for name in used}


def test_a_row_above_the_limit_of_its_size_fails_the_benchmark():
    figures = dict.fromkeys(ROWS, 0.1) | {"two_lost_s": 61}
    (missed,) = misses({"50": figures, "500": figures})
    assert missed.startswith("50 MB: two of three")
