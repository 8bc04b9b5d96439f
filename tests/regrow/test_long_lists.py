"""A page of a list loses its managedFields, and nothing else."""

import json

import pytest

from regrow.kubeconfig.long_lists import without_managed_fields

MANAGED = [{"manager": "kubelet", "fieldsV1": {"f:spec": {'k:{"name":"app"}': {"f:name": {}}}}}]


def page(*, is_managed=True, note="", **options):
    metadata = {"name": "a", "annotations": {"note": note}, "ownerReferences": [{"uid": "1"}]}
    managed = {"managedFields": MANAGED} if is_managed else {}
    pod = {"metadata": metadata | managed, "spec": {"nodeName": "n"}}
    plain = {"metadata": metadata, "spec": {}}
    return json.dumps({"items": [pod, plain, pod]}, separators=(",", ":"), **options).encode()


@pytest.mark.parametrize("note", ["", ',"managedFields":[', ']},"spec":{', '\\","managedFields":['])
def test_only_managed_fields_are_cut_whatever_an_annotation_says(note):
    assert without_managed_fields(page(note=note)) == page(note=note, is_managed=False)


@pytest.mark.parametrize("options", [{"sort_keys": True}, {"indent": 1}])
def test_a_page_in_another_form_stays_whole(options):
    assert without_managed_fields(page(**options)) == page(**options)
