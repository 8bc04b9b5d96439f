"""What all resource classes tell moto about themselves."""

from __future__ import annotations

from typing import ClassVar


class Typed:
    """This is no `CloudFormationModel`, because moto finds only the direct subclasses of that.

    `NAMED_BY` is the property that has the resource's name, if there is one.
    """

    TYPE: ClassVar[str]
    NAMED_BY: ClassVar[str] = ""

    @classmethod
    def cloudformation_type(cls) -> str:
        return cls.TYPE

    @classmethod
    def cloudformation_name_type(cls) -> str:
        return cls.NAMED_BY
