"""Limits of single services. Sources: their API references, for the actions that are named."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

from ministack.core.responses import error_response_json, json_response
from ministack.services import codebuild, ec2, eventbridge, lambda_svc, sqs

from . import admin

Request = dict[str, Any]


def _hold_names_of_queues() -> None:
    """CreateQueue refuses the name of a queue that was deleted a moment ago."""
    create, delete = sqs._HANDLERS["CreateQueue"], sqs._HANDLERS["DeleteQueue"]
    deleted: dict[str, float] = {}

    def delete_queue(request: Request, url: str) -> Any:
        answer = delete(request, url)
        deleted[request.get("QueueUrl", url).rsplit("/", 1)[-1]] = time.time()
        return answer

    def create_queue(request: Request, url: str) -> Any:
        if time.time() < deleted.get(request.get("QueueName", ""), 0) + admin.settings.queue_name_delay:
            raise sqs._Err("QueueDeletedRecently", "The name of a deleted queue cannot be used at once.")
        return create(request, url)

    sqs._HANDLERS.update(CreateQueue=create_queue, DeleteQueue=delete_queue)


def _limit_targets() -> None:
    """PutTargets refuses a sixth target of a rule."""
    put = eventbridge._put_targets

    def put_targets(request: Request) -> Any:
        key = eventbridge._rule_key(request.get("Rule"), request.get("EventBusName", "default"))
        if len({target["Id"] for target in [*eventbridge._targets.get(key, []), *request.get("Targets", [])]}) > 5:
            return error_response_json("LimitExceededException", "A rule may have five targets.", 400)
        return put(request)

    eventbridge._put_targets = put_targets


def _with_distinct_rules(authorize: Callable[[Request], Any]) -> Callable[[Request], Any]:
    """AuthorizeSecurityGroupIngress and its counterpart refuse a request that has a rule twice."""
    def checked(request: Request) -> Any:
        rules = ec2._parse_ip_permissions(request, "IpPermissions")
        if any(ec2._rules_match(rule, earlier) for at, rule in enumerate(rules) for earlier in rules[:at]):
            return ec2._error("InvalidParameterValue", "The same permission must not appear multiple times", 400)
        return authorize(request)

    return checked


def _limit_sorted_builds() -> None:
    """ListBuildsForProject returns a page of builds, and refuses to sort more."""
    list_builds = codebuild._list_builds_for_project

    def list_page(request: Request) -> Any:
        ids = [key for key, build in codebuild._builds.items() if build["projectName"] == request.get("projectName")]
        if len(ids) <= admin.settings.sorted_builds:
            return list_builds(request)
        if "sortOrder" in request:
            return error_response_json("InvalidInputException", "The project has too many builds to sort.", 400)
        return json_response({"ids": ids[::-1][:100]})

    codebuild._list_builds_for_project = list_page


def _limit_concurrent_executions() -> None:
    """Lambda tells the quota of the account (GetAccountSettings), and throttles invocations beyond it."""
    of_machine, acquire, describe = (lambda_svc._ACCOUNT_CONCURRENCY_CAP, lambda_svc._acquire_execution_slot,
                                     lambda_svc._get_account_settings)

    def acquire_slot(*arguments: Any) -> Any:
        lambda_svc._ACCOUNT_CONCURRENCY_CAP = min(of_machine, admin.settings.concurrent_executions)
        return acquire(*arguments)

    def account_settings() -> Any:
        settings, quota = json.loads(describe()[2]), admin.settings.concurrent_executions
        limits = settings["AccountLimit"]
        reserved = limits["ConcurrentExecutions"] - limits["UnreservedConcurrentExecutions"]
        limits.update(ConcurrentExecutions=quota, UnreservedConcurrentExecutions=quota - reserved)
        return json_response(settings)

    lambda_svc._acquire_execution_slot, lambda_svc._get_account_settings = acquire_slot, account_settings


def install() -> None:
    _limit_concurrent_executions()
    _hold_names_of_queues()
    _limit_targets()
    _limit_sorted_builds()
    for action in ("AuthorizeSecurityGroupEgress", "AuthorizeSecurityGroupIngress"):
        ec2._ACTION_MAP[action] = _with_distinct_rules(ec2._ACTION_MAP[action])
