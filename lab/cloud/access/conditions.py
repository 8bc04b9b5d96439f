"""The condition operators of IAM policies.

Source: IAM user guide, "Condition operators", "Multivalued context keys".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from operator import eq, ge, gt, le, lt
from typing import Any

from lab.cloud.access.access import Context, UnknownAccessError
from lab.cloud.access.keys import known
from lab.cloud.access.patterns import Pattern, arn_like

Test = Callable[[Pattern, str, Context], bool]
"""Compares a value from the policy with a value from the request."""
_ALL = "ForAllValues:"
"""With this prefix, all values of the key must satisfy the condition. A missing key does."""
_ANY = "ForAnyValue:"
"""With this prefix, at least one value of the key must satisfy the condition."""
_IF_EXISTS = "IfExists"
"""With this suffix, the condition also holds if the key is missing."""


def _number(compare: Callable[[Decimal, Decimal], bool]) -> Test:
    """Return a test that calls `compare` with the request's number and the policy's number.

    The test fails if the request's value is not a number. It raises UnknownAccessError if the
    policy's value is not a number.
    """

    def test(expected: Pattern, value: str, context: Context) -> bool:
        limit_text = expected.filled(context)
        try:
            limit = Decimal(limit_text)
        except InvalidOperation as error:
            raise UnknownAccessError(
                f"a Numeric condition compares with {limit_text!r}, which is not a number"
            ) from error
        try:
            return compare(Decimal(value), limit)
        except InvalidOperation:
            return False

    return test


def _ignoring_case(expected: Pattern, value: str, context: Context) -> bool:
    """Return whether the two texts are equal, apart from their case."""
    expected_text = expected.filled(context)
    return expected_text.lower() == value.lower()


def _arn(expected: Pattern, value: str, context: Context) -> bool:
    """Return whether the value matches the policy's ARN, which may have wildcards."""
    return arn_like(expected.filled(context), value)


_POSITIVE: dict[str, Test] = {
    "StringEquals": Pattern.equals,
    "StringEqualsIgnoreCase": _ignoring_case,
    "StringLike": Pattern.matches,
    "ArnEquals": _arn,
    "ArnLike": _arn,
    "Bool": _ignoring_case,
    "NumericEquals": _number(eq),
    "NumericLessThan": _number(lt),
    "NumericLessThanEquals": _number(le),
    "NumericGreaterThan": _number(gt),
    "NumericGreaterThanEquals": _number(ge),
}
"""Operators for which one of the policy's values must pass the test."""
_NEGATED: dict[str, Test] = {
    "StringNotEquals": Pattern.equals,
    "StringNotEqualsIgnoreCase": _ignoring_case,
    "StringNotLike": Pattern.matches,
    "ArnNotEquals": _arn,
    "ArnNotLike": _arn,
    "NumericNotEquals": _number(eq),
}
"""Operators for which each of the policy's values must fail the test."""


@dataclass(frozen=True)
class Condition:
    """One condition key under one operator.

    It holds if one of the expected values matches. With a negated operator, none may match.

    `operator` is the full name from the policy, such as `ForAnyValue:StringLikeIfExists`. `key` is
    in lower case, like the keys of a context.
    """

    operator: str
    key: str
    expected: tuple[Pattern, ...]

    @classmethod
    def parse(cls, operator: str, key: str, given: Any, *, variables: bool) -> Condition:
        """Read a condition from a policy.

        `given` is one value or a list of values. `variables` says whether the policy's version
        supports policy variables.

        Raise UnknownAccessError if the local AWS does not know the operator or the key.
        """
        without_set_prefix = operator.removeprefix(_ALL).removeprefix(_ANY)
        base = without_set_prefix.removesuffix(_IF_EXISTS)
        is_comparison = base in _POSITIVE | _NEGATED
        if not is_comparison and operator != "Null":
            raise UnknownAccessError(
                f"the local AWS does not know the condition operator {operator!r}"
            )
        if not known(key):
            raise UnknownAccessError(f"the local AWS does not know the condition key {key!r}")
        values = given if isinstance(given, list) else [given]
        texts = map(_text, values)
        expected = tuple(Pattern.parse(text, variables=variables) for text in texts)
        return cls(operator, key.lower(), expected)

    def holds(self, context: Context) -> bool:
        """Return whether the condition holds for this request.

        Raise UnresolvedError if a policy variable in it has no value. Raise UnknownAccessError if
        the key has several values, but the operator lacks `ForAllValues:` or `ForAnyValue:`.
        """
        values = context.get(self.key, ())
        if self.operator == "Null":
            # A Null condition expects `true` for a missing key, and `false` for a key with values.
            missing = "false" if values else "true"
            expected_texts = (expected.filled(context) for expected in self.expected)
            return any(text.lower() == missing for text in expected_texts)
        base = self.operator.removeprefix(_ALL).removeprefix(_ANY)
        if base.endswith(_IF_EXISTS) and not values:
            return True
        base = base.removesuffix(_IF_EXISTS)
        outcomes = self._outcomes(base, values, context)
        if self.operator.startswith(_ALL):
            return all(outcomes)
        if self.operator.startswith(_ANY):
            return any(outcomes)
        if len(values) > 1:
            raise UnknownAccessError(
                f"{self.operator} on {self.key}, which has several values: it needs a set operator"
            )
        if outcomes:
            return outcomes[0]
        # A missing key equals nothing, so only a negated operator holds.
        return base in _NEGATED

    def _outcomes(self, base: str, values: Iterable[str], context: Context) -> list[bool]:
        """Return for each value of the key whether it satisfies the condition.

        `base` is the operator without its set prefix and without `IfExists`.
        """
        test = _POSITIVE.get(base) or _NEGATED[base]
        negated = base in _NEGATED
        # Fill in the variables even without a value to compare. If a variable has no value, the
        # whole statement does not apply.
        for expected in self.expected:
            expected.filled(context)
        outcomes = []
        for value in values:
            matches = any(test(expected, value, context) for expected in self.expected)
            outcomes.append(matches != negated)
        return outcomes


def _text(value: Any) -> str:
    """Return a value from a policy as text. A boolean becomes `true` or `false`, as in JSON."""
    text = str(value)
    if isinstance(value, bool):
        return text.lower()
    return text
