"""The real apt reads a source whose key has expired. GnuPG made the files in `package_keys`."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from infra.node.base.failures import NodeError
from infra.node.image.package_keys import fingerprint, has_expired
from infra.node.image.packages import Download, update_lists

FILES = Path(__file__).with_name("package_keys")
FINGERPRINT = "9733DFFFD2069C6B9CCD40BA1AF044C56C5466FD"


@pytest.fixture
def update(tmp_path, monkeypatch):
    """Its arguments are the keys of the sources of 1.34, 1.35 and so on. apt reads only 1.34."""
    source, root = tmp_path / "v1.34", tmp_path / "root"
    key = Download(tmp_path / "regrow.asc", (source / "Release.key").as_uri())
    shutil.copytree(FILES, source)
    (source / "Packages").touch()
    for folder in ("etc/apt", "var/lib/apt/lists/partial", "var/cache/apt"):
        (root / folder).mkdir(parents=True)
    (root / "etc/apt/sources.list").write_text(f"deb [signed-by={key.path}] copy:{source} ./\n")
    (root / "apt.conf").write_text(f'Dir "{root}"; APT::Sandbox::User "root";\n')
    monkeypatch.setenv("APT_CONFIG", str(root / "apt.conf"))

    def with_keys(*names: str) -> bytes:
        for minor, name in enumerate(names, 34):
            (tmp_path / f"v1.{minor}").mkdir(exist_ok=True)
            shutil.copy(FILES / f"{name}.asc", tmp_path / f"v1.{minor}/Release.key")
        key.fix_it()
        update_lists((key,))
        return key.path.read_bytes()

    return with_keys


@pytest.mark.parametrize("has_older_lists", [False, True])
def test_an_expired_key_is_replaced_only_by_its_renewed_copy(update, has_older_lists):
    if has_older_lists:
        update("renewed")
    with pytest.raises(NodeError, match=f'key {FINGERPRINT} at .* has expired.*image = "ami-'):
        update("expired", "expired", "other")
    assert update("expired", "expired", "other", "renewed") == (FILES / "renewed.asc").read_bytes()


def test_a_source_that_another_key_has_signed_stays_refused(update):
    with pytest.raises(NodeError, match="is not signed"):
        update("other", "renewed")


def test_only_the_key_that_apt_names_counts_as_expired():
    of_sqv = f"Signing key on {FINGERPRINT} is bad:            The primary key is not live"
    for output in (of_sqv, f"EXPKEYSIG {FINGERPRINT[-16:]} source"):
        assert has_expired(FINGERPRINT, output)
        for other in ((FILES / "other.asc").read_bytes(), b"<html>\n\nNothing here", b""):
            assert not has_expired(fingerprint(other), output)
