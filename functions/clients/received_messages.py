"""SQS: hide and delete the messages that Lambda has received from the pass queue."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import timedelta
from typing import Any

from functions.clients.aws import translate_errors
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.errors import PermanentError, RetryableError


class ReceivedMessages:
    """One batch. `client` is a boto3 SQS client. A record is a body with its receipt handle."""

    def __init__(self, client: Any, queue_url: str, records: Iterable[tuple[str, str]]) -> None:
        self._client = client
        self._queue_url = queue_url
        self._receipts: dict[InstanceId, list[str]] = {}
        self._unreadable: list[Exception] = []
        self.requests: list[ReconcileRequest] = []
        for body, receipt in records:
            try:
                request = ReconcileRequest.from_json(body)
            except PermanentError as error:
                self._unreadable.append(error)
            else:
                self.requests.append(request)
                self._receipts.setdefault(request.instance, []).append(receipt)

    def hide(self, groups: Collection[InstanceId], *, lasting: timedelta) -> None:
        timeout_s = int(lasting.total_seconds())
        self._call("change_message_visibility_batch", groups, VisibilityTimeout=timeout_s)

    def delete(self, groups: Collection[InstanceId]) -> None:
        self._call("delete_message_batch", groups)
        for group in groups:
            del self._receipts[group]

    def raise_failures(self, failures: Mapping[InstanceId, Exception]) -> None:
        """If a pass has failed or a message is unreadable, delete the other messages and raise.

        Lambda deletes a whole batch or nothing of it. It could accept a list of failed messages
        instead (ReportBatchItemFailures). But chalice cannot switch that on, and without it Lambda
        would take such a list for success. The alarm about errors would not see them either.
        """
        errors = [*self._unreadable, *failures.values()]
        if not errors:
            return
        try:
            self.delete(self._receipts.keys() - failures.keys())
        finally:
            raise errors[0] if len(errors) == 1 else ExceptionGroup("messages failed", errors)

    def _call(self, operation: str, groups: Collection[InstanceId], **fields: int) -> None:
        receipts = [receipt for group in groups for receipt in self._receipts[group]]
        entries = [
            {"Id": str(number), "ReceiptHandle": receipt, **fields}
            for number, receipt in enumerate(receipts)
        ]
        if not entries:
            return
        api_name = operation.title().replace("_", "")
        with translate_errors("SQS", api_name):
            answer = getattr(self._client, operation)(QueueUrl=self._queue_url, Entries=entries)
        if failed := answer.get("Failed"):
            reason = f"{failed[0].get('Code')}: {failed[0].get('Message')}"
            raise RetryableError(
                f"SQS {api_name} has refused {len(failed)} of {len(entries)} messages: {reason}"
            )
