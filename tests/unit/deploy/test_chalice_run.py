"""Lambda refuses some calls temporarily, and some regions refuse other calls permanently."""

from itertools import count
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from regrow.aws.stack import ensure_stack
from regrow.aws.waiting import patiently
from regrow.deploy import chalice_run
from regrow.deploy.chalice_run import recursive_loops
from regrow.deploy.packaging.chalice_project import Project

IN_USE = "ResourceInUseException"


def refusal(code, message="so it is"):
    return ClientError({"Error": {"Code": code, "Message": message}}, "Call")


def refusing(times, code=IN_USE):
    """Return a function that fails with `code` on its first `times` calls and then succeeds."""
    left = iter([True] * times)

    def call():
        if next(left, False):
            raise refusal(code)
        return "done"

    return call


def test_a_call_is_repeated_until_the_operation_in_progress_has_ended():
    slept = list[float]()
    assert patiently(refusing(5), IN_USE, sleep=slept.append) == "done"
    assert slept == [0.5, 1, 2, 4, 8]


@pytest.mark.parametrize(("code", "most"), [(IN_USE, 3), ("AccessDeniedException", 1)])
def test_a_call_that_stays_refused_fails_with_the_reason(code, most):
    seconds, slept = count(), list[float]()
    with pytest.raises(ClientError, match=code):
        patiently(
            refusing(100, code), IN_USE, within_s=3, clock=lambda: next(seconds), sleep=slept.append
        )
    assert len(slept) < most


class Lambda:
    """A fake Lambda client with one function and one event source mapping.

    Both are still being created when the test deletes them.
    """

    state = "Creating"

    def __init__(self):
        self.delete = refusing(1)
        self.delete_the_function = refusing(1, "ResourceConflictException")
        self.mapped = self.there = True
        self.exceptions = SimpleNamespace(ResourceNotFoundException=KeyError)

    def get_function_configuration(self, FunctionName):  # noqa: N803 - Lambda's names
        if self.there and FunctionName.endswith("-remediate"):
            return {"FunctionArn": FunctionName}
        raise KeyError(FunctionName)

    def get_paginator(self, _):
        return self

    def paginate(self, **_):
        mapping = {"UUID": "1", "State": self.state, "EventSourceArn": "queue"}
        return [{"EventSourceMappings": [mapping] if self.mapped else []}]

    def delete_event_source_mapping(self, UUID):  # noqa: N803
        self.delete()
        self.mapped = False

    def get_event_source_mapping(self, UUID):  # noqa: N803
        raise KeyError(UUID)

    def delete_function(self, FunctionName):  # noqa: N803
        self.delete_the_function()
        self.there = False


class LambdaThatDeletes(Lambda):
    """A fake Lambda client that is still deleting the mapping for an earlier run.

    It refuses a second request to delete the mapping.
    """

    state = "Deleting"

    def __init__(self):
        super().__init__()
        self.delete = refusing(100, "ResourceNotFoundException")
        self.deletes = iter([True, True])

    def get_event_source_mapping(self, UUID):  # noqa: N803
        self.mapped = next(self.deletes, False)
        if not self.mapped:
            raise KeyError(UUID)


class Refusing:
    """A fake Lambda client that refuses to read or change the recursion configuration."""

    def __init__(self, answer):
        self.answer = answer

    def put_function_recursion_config(self, **_):
        raise self.answer

    get_function_recursion_config = put_function_recursion_config


class Rules:
    def list_targets_by_rule(self, Rule):  # noqa: N803
        raise refusal("ResourceNotFoundException")


def carry_out(step, functions, project):
    clients = {"lambda": functions, "events": Rules()}
    step(project, SimpleNamespace(client=clients.__getitem__), lambda _: None)


@pytest.mark.slow
def test_a_queue_mapping_that_aws_still_creates_is_deleted(tmp_path):
    functions = Lambda()
    carry_out(chalice_run.remove, functions, Project(tmp_path, "test"))
    assert not functions.mapped


@pytest.mark.slow
def test_a_function_that_aws_still_updates_is_deleted(tmp_path):
    functions = Lambda()
    carry_out(chalice_run.remove, functions, Project(tmp_path, "test"))
    assert not functions.there


def test_a_queue_gets_no_second_mapping_while_the_first_is_being_deleted(tmp_path):
    functions = LambdaThatDeletes()
    carry_out(chalice_run.await_leaving_mappings, functions, Project(tmp_path, "test"))
    assert not functions.mapped


NO_SUCH_CALL = "Unable to determine service/operation name to be authorized."


@pytest.mark.parametrize(
    "answer",
    [refusal("InvalidParameterValueException"), refusal("AccessDeniedException", NO_SUCH_CALL)],
    ids=str,
)
def test_a_region_without_loop_detection_is_accepted(answer):
    said = list[str]()
    chalice_run.allow_recursive_invocation("sweep", Refusing(answer), said.append)
    assert len(said) == 1
    assert recursive_loops("sweep", Refusing(answer)) == chalice_run.LOOPS


def test_a_missing_right_to_allow_loops_is_an_error():
    functions = Refusing(refusal("AccessDeniedException", "not authorized to perform: lambda:Put"))
    with pytest.raises(ClientError, match="not authorized"):
        chalice_run.allow_recursive_invocation("sweep", functions, print)
    with pytest.raises(ClientError, match="not authorized"):
        recursive_loops("sweep", functions)


class Formation:
    """A fake CloudFormation client whose first stack creation fails.

    This happens when a queue with the same name was deleted a moment ago.
    """

    def __init__(self, reason):
        self.status, self.made, self.reason = None, 0, reason

    def create_stack(self, **_):
        self.made += 1
        self.status = "ROLLBACK_COMPLETE" if self.made == 1 else "CREATE_COMPLETE"

    def delete_stack(self, **_):
        self.status = "DELETE_COMPLETE"

    def describe_stacks(self, **_):
        stack = {"StackName": "s", "StackId": "s", "StackStatus": self.status, "CreationTime": None}
        return {"Stacks": [stack] if self.status else []}

    def describe_stack_events(self, **_):
        queue = {
            "LogicalResourceId": "Inbox",
            "ResourceType": "AWS::SQS::Queue",
            "ResourceStatus": "CREATE_FAILED",
        }
        return {"StackEvents": [{**queue, "ResourceStatusReason": self.reason}]}

    def describe_stack_resources(self, **_):
        return {"StackResources": []}


@pytest.mark.parametrize(
    "reason",
    [
        "AWS.SimpleQueueService.QueueDeletedRecently",
        "You must wait 60 seconds after deleting a queue before you can create another with the "
        "same name. (Service: Sqs, Status Code: 400)",
    ],
)
def test_a_stack_whose_queue_was_just_deleted_is_created_a_minute_later(reason):
    formation, slept = Formation(reason), list[float]()
    ensure_stack(formation, "s", "{}", {}, lambda _: None, sleep=slept.append)
    assert (formation.status, formation.made) == ("CREATE_COMPLETE", 2)
    assert sum(slept) >= 60
