"""For ``deletion_delay`` seconds, services still know a little of what was deleted.

- EventBridge refuses to delete a rule whose targets were just removed (terraform-provider-aws issue 11475).
- SNS refuses the tags of a topic with the name of a deleted one (``StaleTag`` in its model). It also returns the old
  subscription for the same endpoint, which it does not list (aws-cloudformation-resource-providers-sns,
  pull request 70).
- SQS still finds a queue and its tags, and refuses its name (``DeleteQueue`` in its model).

Each of these also lasts until a request has met it, so that a slow test does not miss it.
"""

from __future__ import annotations

import time
from collections.abc import Hashable
from typing import Any

from . import admin

Request = dict[str, Any]


class _Remains:
    """What is left of deleted things."""

    def __init__(self) -> None:
        self._left: dict[Hashable, tuple[float, Any]] = {}
        self._unmet: set[Hashable] = set()

    def keep(self, key: Hashable, value: Any) -> None:
        if admin.settings.deletion_delay:
            self._left[key] = (time.monotonic() + admin.settings.deletion_delay, value)
            self._unmet.add(key)

    def get(self, key: Hashable, meets: bool = True) -> Any:
        end, value = self._left.get(key, (0.0, None))
        is_left = time.monotonic() < end or key in self._unmet
        if meets:
            self._unmet.discard(key)
        return value if is_left else None


def _keep_targets() -> None:
    from ministack.core.responses import error_response_json
    from ministack.services import eventbridge

    remove, delete, removed = eventbridge._remove_targets, eventbridge._delete_rule, _Remains()

    def remove_targets(request: Request) -> Any:
        removed.keep(request.get("Rule"), True)
        return remove(request)

    def delete_rule(request: Request) -> Any:
        if removed.get(request.get("Name")):
            return error_response_json("ValidationException", "Rule can't be deleted since it has targets.", 400)
        return delete(request)

    eventbridge._remove_targets, eventbridge._delete_rule = remove_targets, delete_rule


def _keep_topics() -> None:
    from ministack.services import sns

    create, delete, subscribe = sns._create_topic, sns._delete_topic, sns._subscribe
    tags, subscriptions = _Remains(), _Remains()

    def delete_topic(request: Request) -> Any:
        topic = sns._topics.get(sns._p(request, "TopicArn"))
        if topic is not None:
            tags.keep(topic["name"], True)
            for one in topic["subscriptions"]:
                subscriptions.keep((topic["arn"], one["endpoint"]), one["arn"])
        return delete(request)

    def create_topic(request: Request) -> Any:
        if sns._param_tags(request) and tags.get(sns._p(request, "Name")):
            return sns._error("StaleTag", "A deleted topic with this ARN has tags. Wait and try again.", 400)
        return create(request)

    def subscribe_again(request: Request) -> Any:
        old = subscriptions.get((sns._p(request, "TopicArn"), sns._p(request, "Endpoint")))
        if old is None:
            return subscribe(request)
        result = f"<SubscribeResult><SubscriptionArn>{old}</SubscriptionArn></SubscribeResult>"
        return sns._xml(200, "SubscribeResponse", result)

    sns._create_topic, sns._delete_topic, sns._subscribe = create_topic, delete_topic, subscribe_again


def _keep_queues() -> None:
    from ministack.services import sqs

    original, queues = dict(sqs._HANDLERS), _Remains()

    def delete_queue(request: Request, url: str) -> Any:
        known = {"QueueUrl": request.get("QueueUrl", url), **original["ListQueueTags"](request, url)}
        queues.keep(known["QueueUrl"].rsplit("/", 1)[-1], known)
        return original["DeleteQueue"](request, url)

    def create_queue(request: Request, url: str) -> Any:
        if queues.get(request.get("QueueName")):
            raise sqs._Err("QueueDeletedRecently", "The name of a deleted queue cannot be used at once.")
        return original["CreateQueue"](request, url)

    def get_url(request: Request, url: str) -> Any:
        return queues.get(request.get("QueueName"), meets=False) or original["GetQueueUrl"](request, url)

    def list_tags(request: Request, url: str) -> Any:
        name = request.get("QueueUrl", url).rsplit("/", 1)[-1]
        return queues.get(name, meets=False) or original["ListQueueTags"](request, url)

    sqs._HANDLERS.update(
        DeleteQueue=delete_queue, CreateQueue=create_queue, GetQueueUrl=get_url, ListQueueTags=list_tags)


def install() -> None:
    _keep_targets()
    _keep_topics()
    _keep_queues()
