"""What a message shows of a value that somebody else wrote."""

import pytest

from functions.domain.objects.printable import excerpt, quoted


def nested(depth):
    value: list[object] = []
    for _ in range(depth):
        value = [value]
    return value


@pytest.mark.parametrize("value", ["web (spot)", "größe", 7, 1.5, None, ["a", 1], {"a": True}])
def test_a_short_value_is_quoted_in_full(value):
    assert quoted(value) == repr(value)


@pytest.mark.parametrize(
    "value",
    ["x" * 10**6, "\x1b" * 80, ["x" * 100] * 10**4, {"a": "x" * 10**6}, nested(10**4)],
    ids=["text", "escapes", "list", "table", "nesting"],
)
def test_a_long_value_is_cut_and_says_so(value):
    assert len(quoted(value)) <= 83
    assert "..." in quoted(value)


def test_an_excerpt_is_cut_only_beyond_its_length():
    assert excerpt("abcde", 5) == "abcde"
    assert excerpt("abcdef", 5) == "abcde..."


def test_an_excerpt_has_no_control_characters():
    assert excerpt("a\x1b[2J\nb") == r"a\x1b[2J\nb"
