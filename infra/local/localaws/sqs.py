"""SQS: new queues are encrypted unless the request says otherwise.

Source: AWS Compute Blog, "Announcing server-side encryption with Amazon Simple Queue Service-managed encryption keys
(SSE-SQS) by default".
"""

from __future__ import annotations

from typing import Any


def install() -> None:
    from ministack.services import sqs

    create_queue = sqs._act_create_queue

    def create(request: dict[str, Any], url: str) -> Any:
        before = set(sqs._queues)
        answer = create_queue(request, url)
        if answer["QueueUrl"] not in before:
            attributes = sqs._queues[answer["QueueUrl"]]["attributes"]
            if "KmsMasterKeyId" not in attributes:
                attributes.setdefault("SqsManagedSseEnabled", "true")
        return answer

    def set_attributes(request: dict[str, Any], url: str) -> Any:
        """A queue has only one kind of encryption (SetQueueAttributes in the model of SQS)."""
        answer = sqs._act_set_queue_attributes(request, url)
        attributes = sqs._get_q(request.get("QueueUrl", url))["attributes"]
        if (request.get("Attributes") or {}).get("KmsMasterKeyId") and attributes.get("SqsManagedSseEnabled") == "true":
            del attributes["SqsManagedSseEnabled"]
        return answer

    sqs._HANDLERS["SetQueueAttributes"] = set_attributes
    sqs._HANDLERS["CreateQueue"] = create
