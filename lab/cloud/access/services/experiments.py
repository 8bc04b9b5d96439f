"""The rights for templates and experiments of AWS Fault Injection Service.

The experiment's own role needs the rights for the experiment's actions.
"""

from __future__ import annotations

from collections.abc import Iterable

from moto.fis.models import fis_backends

from lab.cloud.access.access import Access, context_of, request_tags, tags_under
from lab.cloud.access.calls import Call, without_resource


def _create(call: Call) -> Iterable[Access]:
    """Check the template, and each action that the template names.

    The new template has no id yet, so its ARN ends with `*`. An action that occurs several times is
    checked once. The requested tags are condition keys of each access.
    """
    tags = call.params.get("tags") or {}
    requested = context_of(request_tags(tags))
    template_arn = call.arn("experiment-template/*")
    yield Access(call.action, template_arn, requested)
    actions = call.params["actions"].values()
    action_ids = {action["actionId"] for action in actions}
    for action_id in sorted(action_ids):
        action_arn = call.arn(f"action/{action_id}")
        yield Access(call.action, action_arn, requested)


def _start(call: Call) -> Iterable[Access]:
    """Check the template, and the new experiment with its tags.

    The new experiment has no id yet, so its ARN ends with `*`. The requested tags are condition
    keys of both accesses.
    """
    tags = call.params.get("tags") or {}
    requested = request_tags(tags)
    template_id = call.params["experimentTemplateId"]
    template_access = _access(call, f"experiment-template/{template_id}")
    yield template_access.with_context(requested)
    experiment_access = _access(call, "experiment/*")
    yield experiment_access.with_context(requested)


def _on_template(call: Call) -> Iterable[Access]:
    """Check the existing template that the parameter `id` names."""
    template_id = call.params["id"]
    yield _access(call, f"experiment-template/{template_id}")


def _on_experiment(call: Call) -> Iterable[Access]:
    """Check the existing experiment that the parameter `id` names."""
    experiment_id = call.params["id"]
    yield _access(call, f"experiment/{experiment_id}")


def _access(call: Call, resource: str) -> Access:
    """Return the access to a template or an experiment, with its tags as condition keys.

    `resource` is the last part of the ARN, such as `experiment/ID`.
    """
    arn = call.arn(resource)
    backend = fis_backends[call.account][call.region]
    tags = backend.tagger.get_tag_dict_for_resource(arn)
    context = context_of(tags_under(["aws:ResourceTag"], tags))
    return Access(call.action, arn, context)


OPERATIONS = {
    "CreateExperimentTemplate": _create,
    "StartExperiment": _start,
    **dict.fromkeys(
        ("DeleteExperimentTemplate", "GetExperimentTemplate", "UpdateExperimentTemplate"),
        _on_template,
    ),
    **dict.fromkeys(("GetExperiment", "StopExperiment"), _on_experiment),
    **dict.fromkeys(("ListExperimentTemplates", "ListExperiments"), without_resource),
}
